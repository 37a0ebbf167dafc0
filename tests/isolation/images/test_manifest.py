"""The image of an index that a host gets: the best that its processor runs."""

import pytest

from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.manifest import (
    DEFAULT_PATH,
    Descriptor,
    ImageConfig,
    ImageUser,
    Platform,
    choose,
    own_platform,
    parse_config,
    resolve_user,
    run_in_image,
    x86_level,
)
from mesos_actor.isolation.pipeline.command import CommandError
from mesos_actor.protocol.messages.values import Command, ContainerSpec

# A task's command in an image: docker run's rules.

BOTH = ImageConfig(entrypoint=("/entry", "-x"), cmd=("serve",))


@pytest.mark.parametrize(
    ("image", "command", "argv"),
    [
        (BOTH, Command(()), ("/entry", "-x", "serve")),
        (BOTH, Command(("other", "1")), ("/entry", "-x", "other", "1")),
        (BOTH, Command(("echo $X",), shell=True), ("/bin/sh", "-c", "echo $X")),
        (ImageConfig(cmd=("serve",)), Command(()), ("serve",)),
        (ImageConfig(cmd=("serve",)), Command(("sh",)), ("sh",)),
        (ImageConfig(entrypoint=("/entry",)), Command(()), ("/entry",)),
        (ImageConfig(entrypoint=("",), cmd=("serve",)), Command(()), ("serve",)),
        (ImageConfig(), Command(("sh",)), ("sh",)),
        (BOTH, Command((), container=ContainerSpec("x", entrypoint=("/own", "-y"))), ("/own", "-y")),
        (BOTH, Command(("1",), container=ContainerSpec("x", entrypoint=("/own",))), ("/own", "1")),
        (BOTH, Command(("sh",), container=ContainerSpec("x", entrypoint=())), ("sh",)),
    ],
)
def test_arguments(image: ImageConfig, command: Command, argv: tuple[str, ...]) -> None:
    assert run_in_image(command, image).argv == argv


def test_nothing_to_run_is_reported() -> None:
    with pytest.raises(CommandError, match="is empty, and the image names no program either"):
        run_in_image(Command(()), ImageConfig())


def test_environment_user_and_directory() -> None:
    image = ImageConfig(cmd=("x",), env=("A=image", "B=1=2", "broken", "=x"), working_dir="srv", user="www:web")

    run = run_in_image(Command((), env={"A": "task"}), image)

    assert run.env == {"PATH": DEFAULT_PATH, "A": "task", "B": "1=2"}
    assert run.working_dir == "/srv"
    assert run.user == "www:web"
    assert run_in_image(Command((), user="me"), image).user == "me"
    assert run_in_image(Command(("x",)), ImageConfig()).working_dir == "/"


PASSWD = "root:x:0:0:root:/root:/bin/sh\nwww:x:33:33:www:/srv:/bin/false\nbroken\nodd:x:z:1:::\nshort:x:7:8::/home\n"
GROUP = "root:x:0:\nwww:x:33:\nweb:x:44:www,other\nbare:x:55\n"


@pytest.mark.parametrize(
    ("user", "found"),
    [
        ("", ImageUser(0, 0, (), "/root")),
        ("www", ImageUser(33, 33, (44,), "/srv")),
        ("33", ImageUser(33, 33, (44,), "/srv")),
        ("www:web", ImageUser(33, 44, (), "/srv")),
        ("1000", ImageUser(1000, 0, (), "/")),
        ("1000:", ImageUser(1000, 0, (), "/")),
        ("www:", ImageUser(33, 33, (44,), "/srv")),
        (":", ImageUser(0, 0, (), "/root")),
        (":44", ImageUser(0, 44, (), "/root")),
        ("short:bare", ImageUser(7, 55, (), "/home")),
        ("1000:44", ImageUser(1000, 44, (), "/")),
        ("1000:1001", ImageUser(1000, 1001, (), "/")),
    ],
)
def test_user_of_the_image(user: str, found: ImageUser) -> None:
    assert resolve_user(user, PASSWD, GROUP) == found


def test_a_number_is_never_looked_up_as_a_name() -> None:
    assert resolve_user("7:8", "7:x:1:1::/:\n", "8:x:1:\n") == ImageUser(7, 8, (), "/")


@pytest.mark.parametrize(
    ("user", "text"),
    [
        ("nobody", "has no user 'nobody'"),
        ("odd", "has no user 'odd'"),
        ("broken", "has no user 'broken'"),
        ("www:none", "has no group 'none'"),
        ("4294967295", "above 4294967294"),
        ("-1", "has no user '-1'"),
        ("99999999999", "has no user"),
    ],
)
def test_an_invalid_user_is_refused(user: str, text: str) -> None:
    with pytest.raises(CommandError, match=text):
        resolve_user(user, PASSWD, GROUP)


def test_configuration_with_nulls_is_as_good_as_an_empty_one() -> None:
    text = b'{"os": "linux", "config": {"Entrypoint": null, "Cmd": ["x"], "Env": null}, "rootfs": {"diff_ids": null}}'

    assert parse_config(text, "x") == ImageConfig(cmd=("x",))


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (b'{"os": "windows"}', "for 'windows', not for linux"),
        (b'{"rootfs": {"diff_ids": ["x"]}}', "'x' is not a sha256"),
        (b'{"config": {"Cmd": "sh"}}', "Expected `array"),
        (b'{"config": {"Cmd": ["a\\u0000"]}}', "a NUL character"),
        (b"[" * 100_000, "malformed"),
    ],
)
def test_bad_configuration(text: bytes, error: str) -> None:
    with pytest.raises(ImageError, match=error):
        parse_config(text, "x")


@pytest.mark.parametrize(
    ("text", "number"), [("", 0), ("SIGTERM", 0), ("15", 0), ("SIGQUIT", 3), ("int", 2), ("9", 9), ("SIGRTMIN+3", 37)]
)
def test_stop_signal_is_for_programs_and_not_for_shell_lines(text: str, number: int) -> None:
    assert run_in_image(Command(("x",)), ImageConfig(stop_signal=text)).stop_signal == number
    assert run_in_image(Command(("x",), shell=True), ImageConfig(stop_signal=text)).stop_signal == 0


@pytest.mark.parametrize("text", ["0", "65", "SIGNONE", "RTMAX+1"])
def test_unknown_stop_signal_is_refused(text: str) -> None:
    with pytest.raises(CommandError, match="is no signal"):
        run_in_image(Command(("x",)), ImageConfig(stop_signal=text))


def test_volumes_become_absolute_paths() -> None:
    image = parse_config(b'{"config": {"Volumes": {"/data/": {}, "../logs": null}}}', "x")

    assert run_in_image(Command(("x",)), image).volumes == ("/data", "/logs")


V2 = "cx16 lahf_lm popcnt pni sse4_1 sse4_2 ssse3"
V3 = f"{V2} abm avx avx2 bmi1 bmi2 f16c fma movbe xsave"


def entry(text: str) -> Descriptor:
    """`text`: architecture and variant; empty: no platform is named."""
    architecture, _, variant = text.partition("/")
    return Descriptor(text, 1, platform=Platform(architecture, "linux", variant) if text else None)


@pytest.mark.parametrize(
    ("own", "listed", "chosen"),
    [
        ("amd64/v1", "amd64/v3 amd64", "amd64"),
        ("amd64/v2", "amd64/v3 amd64/v2 amd64", "amd64/v2"),
        ("amd64/v3", "amd64 amd64/v3 amd64/v4", "amd64/v3"),
        ("amd64/v4", "arm64 amd64", "amd64"),
        ("amd64/v3", "amd64/v1 amd64", "amd64/v1"),
        ("arm/v7", "arm/v5 arm/v6 arm/v7 arm64/v8", "arm/v7"),
        ("arm/v6", "arm/v7 arm/v5", "arm/v5"),
        ("arm/v8", "arm/v6 arm", "arm"),
        ("arm64", "arm/v7 arm64/v9 arm64/v8", "arm64/v8"),
        ("s390x", "s390x", "s390x"),
        ("s390x", "s390x/odd s390x", "s390x"),
        ("amd64/v1", "arm64 ", ""),
    ],
)
def test_the_best_platform_for_the_host_is_chosen(own: str, listed: str, chosen: str) -> None:
    platform = entry(own).platform
    assert platform is not None

    assert choose(tuple(map(entry, listed.split(" "))), platform, "x").digest == chosen


def test_what_no_host_of_this_level_runs_is_refused() -> None:
    with pytest.raises(ImageError, match="x: no image for linux/amd64/v2; it has linux/amd64/v3, linux/arm64"):
        choose((entry("amd64/v3"), entry("arm64")), Platform("amd64", "linux", "v2"), "x")


@pytest.mark.parametrize(
    ("flags", "level"),
    [("fpu sse sse2", "v1"), (V2, "v2"), (V3, "v3"), (V3.replace("bmi2 ", ""), "v2"), (f"{V3} avx512f", "v3")],
)
def test_level_of_an_x86_processor(flags: str, level: str) -> None:
    assert x86_level(f"processor\t: 0\nflags\t\t: {flags}\nbugs\t: x\n\nprocessor\t: 1\nflags\t\t: \n") == level


def test_this_host_runs_images_of_its_own_platform() -> None:
    own = own_platform()

    assert own.os == "linux"
    assert choose((entry("s390x/other"), Descriptor("own", 1, platform=own)), own, "x").digest == "own"
