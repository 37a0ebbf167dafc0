"""A plan becomes the launcher's fields, or is refused with the field, the value and the fix."""

from typing import Any

import msgpack
import pytest

from mesos_actor.isolation.confinement import entry as confinement
from mesos_actor.isolation.confinement.id_mapping import IdMapping, User
from mesos_actor.isolation.confinement.plan import (
    MAX_VOLUMES,
    Confinement,
    Overlay,
    Volume,
    fields_of,
)
from mesos_actor.isolation.confinement.seccomp import default_program
from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.validation import capabilities

EVERYTHING = Confinement(
    network="loopback",
    root_ids=(1000, 1000),
    hostname="inside",
    root="/images/one",
    read_only_root=True,
    volumes=(Volume(source="data", within="/srv", target="/a/b/", read_only=True), Volume(source="/x", target="/a")),
    sandbox="/srv/box",
    sandbox_target="/mnt/sandbox",
    user=User(0, 0),
    effective=("kill",),
    bounding=("CAP_KILL", "chown"),
)


def test_fields_are_known_plain_and_in_order() -> None:
    fields = fields_of(EVERYTHING, "x86_64")

    assert fields.keys() <= confinement.KNOWN
    assert msgpack.unpackb(msgpack.packb(fields)) == fields
    assert fields["namespaces"] == ["user", "mount", "pid", "ipc", "uts", "net"]
    assert [entry["target"] for entry in fields["volumes"]] == ["/a", "/mnt/sandbox", "/a/b"]
    assert fields["cwd"] == "/mnt/sandbox"
    assert fields["uid_map"] == [[0, 1000, 1]]
    assert fields["user"] == [0, 0, []]
    assert fields["effective"] == 1 << 5
    assert fields["bounding"] == 1 << 5 | 1
    assert fields["seccomp"] == default_program(("KILL", "CHOWN"), "x86_64")


def test_every_field_of_the_plan_is_applied() -> None:
    """None of those that the launcher knows is made by no plan."""
    joined = Confinement(network="join", network_path="/run/netns/x")
    layered = Confinement(root="/image", overlay=LAYERS, directories=("/made",), stop_signal=3, has_init=False)
    plans = (EVERYTHING, joined, layered)

    of_preparation = {"terminal", "hidden", "kept", "own_memory", "own_temporary", "hidepid", "landlock"}
    of_preparation |= {"devices", "rlimits", "driver_mounts", "hooks", "warning"}
    of_preparation |= {"retained", "hidden_temporary", "mount_points"}  # of reused containers
    of_team = Confinement(id_mapping=IdMapping(User(9, 9), User(0, 0), 1 << 31), pipes_output=True, shm_bytes=1)
    assert {
        name for plan in (*plans, of_team) for name in fields_of(plan, "x86_64")
    } | of_preparation == confinement.KNOWN


LAYERS = Overlay(store="/store", lower=("s/2", "s/1"), upper="/roots/a/upper", work="/roots/a/work")


def test_overlay_is_put_together_in_its_store() -> None:
    fields = fields_of(Confinement(root="/image", overlay=LAYERS), "x86_64")

    options = {"lowerdir": "s/2:s/1", "upperdir": "/roots/a/upper", "workdir": "/roots/a/work"}
    assert fields["overlay"] == ["/store", options]


@pytest.mark.parametrize(
    ("overlay", "root", "match"),
    [
        (LAYERS, "", "overlay: of 2 layers for root ''"),
        (Overlay(store="/s", lower=(), upper="/u", work="/w"), "/image", "overlay: of 0 layers"),
        (
            Overlay(store="/s", lower=("l" * 1_301,), upper="/u", work="/w"),
            "/image",
            "lowerdir has 1301 bytes: at most 1300",
        ),
        (Overlay(store="/s", lower=("l",), upper="/u,x", work="/w"), "/image", "upperdir has .* without ','"),
    ],
)
def test_overlay_that_cannot_be_mounted_is_refused(overlay: Overlay, root: str, match: str) -> None:
    with pytest.raises(InvalidInput, match=match):
        fields_of(Confinement(root=root, overlay=overlay), "x86_64")


def test_proc_is_fresh_with_a_pid_namespace_and_masked() -> None:
    fields = fields_of(Confinement(), "x86_64")

    assert fields["proc"] is True
    assert fields["sys"] is False
    assert fields["dev"] is False
    assert "/proc/kcore" in fields["masked"]
    assert not any(path.startswith("/sys") for path in fields["masked"])


def changed(**changes: Any) -> Confinement:
    options: dict[str, Any] = {"root": "/image"}
    return Confinement(**(options | changes))


@pytest.mark.parametrize(
    ("plan", "text"),
    [
        (Confinement(hostname="a_b"), "hostname: 'a_b' is not a host name: use"),
        (Confinement(hostname="x" * 65), "at most 64 letters"),
        (changed(root="/"), "root: '/' is the host's own"),
        (changed(root="image"), "root: 'image' cannot be used: give an absolute path"),
        (changed(root="/a/../b"), "root: '/a/../b' cannot be used"),
        (changed(sandbox="/x"), "sandbox_target: sandbox and sandbox_target go together"),
        (changed(cwd="x"), "cwd: 'x' cannot be used"),
        (changed(user=User(0, -1)), "user.group_id: -1 is no id"),
        (changed(effective=("NET_ADMINN",)), "effective: there is no capability 'NET_ADMINN': did you mean NET_ADMIN?"),
        (changed(volumes=(Volume(source="/x", target="/"),)), r"volumes\[0\].target: '/' is not a volume's place"),
        (changed(volumes=(Volume(source="/x", target="/proc/self"),)), "'/proc/self' is not a volume's place"),
        (changed(volumes=(Volume(source="/x", target="/dev"),)), "'/dev' is not a volume's place"),
        (changed(volumes=(Volume(source="/x", target="/a"),) * 2), r"volumes\[1\].target: '/a' is another volume's"),
        (changed(volumes=(Volume(source="x", target="/a"),)), r"volumes\[0\].source: 'x' cannot be used"),
        (changed(volumes=(Volume(source="/x", within="/y", target="/a"),)), "'/x' is not a path in '/y'"),
        (changed(volumes=(Volume(source="a/../../x", within="/y", target="/a"),)), "give it relative and without"),
        (changed(volumes=(Volume(source="/x", target="/a"),) * (MAX_VOLUMES + 1)), "257 are too many, at most 256"),
    ],
)
def test_plan_that_cannot_work_is_refused(plan: Confinement, text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        fields_of(plan, "x86_64")


def test_unknown_field_is_refused_before_anything_is_done() -> None:
    """By a launcher that is older than its agent."""
    with pytest.raises(SpawnError, match="older than its agent and cannot do teleport: restart it"):
        confinement.enter({"teleport": True, "namespaces": ["mount"]})


def test_dockers_default_is_its_mask() -> None:
    assert capabilities.mask_of("effective", capabilities.DOCKER) == 0xA80425FB
