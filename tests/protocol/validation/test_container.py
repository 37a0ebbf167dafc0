"""Names of images, and what a ContainerSpec may ask for."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Command, ContainerSpec, Volume
from mesos_actor.protocol.validation.container import container_error
from mesos_actor.protocol.validation.image_reference import ImageReference, is_named, parse_image_reference
from mesos_actor.protocol.validation.rules import command_error

HEX = "a" * 64


@pytest.mark.parametrize(
    ("text", "full"),
    [
        ("busybox", "docker.io/library/busybox:latest"),
        ("docker://busybox:1.36", "docker.io/library/busybox:1.36"),
        ("team/app", "docker.io/team/app:latest"),
        ("docker.io/busybox", "docker.io/library/busybox:latest"),
        ("index.docker.io/team/app", "docker.io/team/app:latest"),
        ("index.docker.io/busybox", "docker.io/library/busybox:latest"),
        ("localhost/app", "localhost/app:latest"),
        ("localhost:5000/app:1", "localhost:5000/app:1"),
        ("[::1]:5000/app", "[::1]:5000/app:latest"),
        ("registry.example/a/b/c:v1.2-x", "registry.example/a/b/c:v1.2-x"),
        (f"app@sha256:{HEX}", f"docker.io/library/app@sha256:{HEX}"),
        (f"app:1@sha256:{HEX}", f"docker.io/library/app:1@sha256:{HEX}"),
        ("oci:/images/app", "oci:/images/app"),
        ("oci:/images/app:v1", "oci:/images/app:v1"),
        ("oci:/images/app:localhost/b:1", "oci:/images/app:localhost/b:1"),
        (f"oci:/images/app:sha256:{HEX}", f"oci:/images/app:sha256:{HEX}"),
        ("oci-archive:/x.tar", "oci-archive:/x.tar"),
        ("oci-archive:app.tar", "oci-archive:app.tar"),
        ("docker-archive:/x.tar:team/app:1", "docker-archive:/x.tar:team/app:1"),
    ],
)
def test_reference(text: str, full: str) -> None:
    reference = parse_image_reference(text)

    assert str(reference) == full
    assert parse_image_reference(full) == reference


def test_parts_of_a_reference() -> None:
    found = parse_image_reference(f"reg.example:5/a/b:1@sha256:{HEX}")

    assert found == ImageReference("docker", "reg.example:5", "a/b", "1", f"sha256:{HEX}")


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("", "'' is not an image's name"),
        ("a b", "cannot be part of a repository's name"),
        ("Busybox", "'Busybox' cannot be part of a repository's name"),
        ("app:", "'' is not a tag"),
        ("app:-x", "'-x' is not a tag"),
        ("app@sha256:12", "is not a digest"),
        ("app@md5:" + HEX, "is not a digest"),
        ("a//b", "'' cannot be part"),
        ("../etc", "is not a registry's HOST"),
        ("reg.example/../x", "'..' cannot be part"),
        ("reg_.example/x", "not a registry's HOST"),
        ("oci:", "followed by a path without '..', not ''"),
        ("oci-archive:../x.tar", "without '..'"),
        ("oci:/a/../b", "without '..'"),
        ("oci:/a:b c", "'b c' names no image there"),
        ("docker-archive:/a:B", "cannot be part of a repository's name"),
        ("x" * 300, "more than 255 characters"),
        ("a\0b", "not an image's name"),
    ],
)
def test_bad_reference(text: str, error: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        parse_image_reference(text)
    assert error in str(caught.value)


@given(st.text(max_size=60))
def test_any_text_is_read_or_refused(text: str) -> None:
    try:
        reference = parse_image_reference(text)
    except InvalidInput:
        return
    assert parse_image_reference(str(reference)) == reference


@pytest.mark.parametrize(
    ("wanted", "name", "found"),
    [
        ("localhost/b:1", "localhost/b:1", True),
        ("b:1", "localhost/b:1", True),
        ("b", "localhost/b:latest", True),
        ("b:1", "docker.io/library/b:1", True),
        ("docker.io/library/b", "b:latest", True),
        ("team/b:1", "docker.io/team/b:1", True),
        ("v1", "v1", True),
        ("Ä", "Ä", True),
        ("v1:latest", "v1", False),
        ("b:2", "localhost/b:1", False),
        ("localhost/b:1", "b:1", False),
        ("b:1", "registry.example/b:1", False),
        ("b:1", "Ä:1", False),
    ],
)
def test_image_is_found_by_each_of_its_names(wanted: str, name: str, found: bool) -> None:
    assert is_named(wanted, ["other:1", name]) == found


def volume(host: str = "/srv", inside: str = "/data") -> tuple[Volume, ...]:
    return (Volume(host, inside),)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"type": "rkt"}, "'type' must be one of '', 'docker', 'linux', not 'rkt'"),
        ({"network": "overlay"}, "'network' must be one of 'host', 'bridge', 'own', 'none', not 'overlay'"),
        ({"pull": "yes"}, "'pull' must be one of 'missing', 'always', 'never', not 'yes'"),
        ({"image": "A"}, "cannot be part of a repository's name"),
        ({"type": "docker"}, "'image' is empty, but 'type' is 'docker'"),
        ({"entrypoint": ("/x",)}, "'entrypoint' stands in place of an image's own, but 'image' is empty"),
        ({"image": "x", "entrypoint": ("", "x")}, "is no program and its arguments"),
        ({"volumes": volume("srv")}, "'host_path' must be an absolute path without '..', not 'srv'"),
        ({"volumes": volume("/a/../b")}, "'host_path' must be an absolute path"),
        ({"volumes": volume(inside="data")}, "'container_path' must be an absolute path"),
        ({"volumes": volume(inside="/x" * 3_000)}, "more than 4095 bytes"),
        ({"volumes": volume(inside="/")}, "is the container's own"),
        ({"volumes": volume(inside="//proc/./self")}, "is the container's own"),
        ({"volumes": volume() + volume("/b", "/data/")}, "two volumes have 'container_path' '/data/'"),
        ({"volumes": volume() * 1_001}, "1001 'volumes'; at most 1000 are accepted"),
    ],
)
def test_bad_container(fields: dict[str, Any], error: str) -> None:
    problem = container_error(replace(ContainerSpec(), **fields))

    assert problem is not None
    assert error in problem
    assert command_error(Command(("x",), container=replace(ContainerSpec(), **fields)), "It") == (
        f"It has an invalid container: {problem}"
    )


def test_entrypoint_leaves_something_to_run_and_no_shell_beside_it() -> None:
    own, none = (ContainerSpec("x", entrypoint=given) for given in (("/app",), ()))

    assert command_error(Command((), container=own), "It") is None
    assert command_error(Command(("x",), container=none), "It") is None
    assert command_error(Command((), container=none), "It") == "It has no program to execute: 'argv' is empty"
    shell = command_error(Command(("x",), shell=True, container=own), "It")
    assert shell is not None
    assert "and a container's 'entrypoint': leave one of them out" in shell


def test_good_containers() -> None:
    assert container_error(ContainerSpec()) is None
    assert container_error(ContainerSpec("docker-archive:/x", "docker", volume(), "none", "never", True)) is None
    assert container_error(ContainerSpec("oci:/x", "linux", volume(inside="/device"), "own")) is None


def test_command_may_be_left_to_an_image_only() -> None:
    assert command_error(Command((), container=ContainerSpec("app")), "It") is None
    for bad in (Command((), container=ContainerSpec()), Command((), True, container=ContainerSpec("app"))):
        assert command_error(bad, "It") == "It has no program to execute: 'argv' is empty"
