"""Specs are judged whole, and every refusal names the field, the value and the fix."""

import tomllib
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import UNLIMITED, Command, ContainerSpec, RLimit, TaskLimits, Volume
from mesos_actor.protocol.resources.bundle import Resources


def _batch(**task: Any) -> dict[str, Any]:
    return {"name": "b", "task": [{"name": "t", "command": ["true"], **task}]}


def test_a_whole_batch_is_read() -> None:
    spec = batch_spec(
        {
            "name": "count",
            "task": [
                {
                    "name": "map",
                    "command": ["map"],
                    "instances": 3,
                    "cpus": 0.5,
                    "mem": "64MiB",
                    "retries": 2,
                    "limits": {"cpus": 2, "mem": "128MiB", "pids": "none", "io_read": "10MiB"},
                    "rlimits": {"nofile": "64:128", "core": 0},
                },
                {"name": "reduce", "shell": "cat *", "after": ["map"], "time_limit": "10m"},
            ],
        }
    )

    assert spec.order() == ["map", "reduce"]
    assert spec.task[0].resources("x") == Resources.parse("cpus:0.5;mem:64")
    assert spec.task[1].to_command().shell
    assert spec.task[1].to_command().argv == ("cat *",)
    assert spec.task[0].task_limits("x") == TaskLimits(
        cpus_milli=2_000, mem_bytes=128 << 20, pids=UNLIMITED, io_read_bytes=10 << 20
    )
    assert spec.task[0].to_command().rlimits == (RLimit("nofile", 64, 128), RLimit("core", 0, 0))
    assert spec.task[1].task_limits("x") == TaskLimits()


@pytest.mark.parametrize(("text", "umask"), [("027", 0o027), ("0027", 0o027), ("000", 0), ("", None)])
def test_a_umask_is_octal_and_holds_for_init_steps_too(text: str, umask: int | None) -> None:
    (task,) = batch_spec(_batch(umask=text, init=[{"name": "first", "shell": "true"}])).task

    assert [shape.to_command().umask for shape in (task, *task.members())] == [umask, umask]


@pytest.mark.parametrize(
    ("data", "words"),
    [
        ({"name": "b"}, "task"),
        ({"name": "b", "task": []}, "from 1 to 100000 groups"),
        (_batch(comand=["x"]), "comand: unknown key.*did you mean 'command'"),
        (_batch(shell="x"), "exactly one of `command`"),
        ({"name": "b", "task": [{"name": "t"}]}, "exactly one of `command`"),
        (_batch(instances=0), r"instances: 0 is not from 1"),
        (_batch(instances=3, indexes=["1-3"]), r"indexes: 3 is not within 0-2, the indexes of 3 instances"),
        (_batch(instances=3, indexes=["2-1"]), r"indexes: 2-1 is an empty range"),
        (_batch(indexes=["x"]), r"indexes: cannot read 'x'; write numbers and ranges such as 3, 20-29"),
        (_batch(instances=3, each=["a", "b"]), r"instances: 3 is not the number of items in `each`, 2; leave it out"),
        (_batch(each=["a", "b\0"]), r"each: .* has a NUL character"),
        (_batch(each=["a", "b" * 9_999_999]), r"each: a task has 'argv' and 'env' of \d+ bytes"),
        (_batch(max_running=-1), r"max_running: -1 is not from 0 to 1000000"),
        (_batch(max_failures=1_000_001), r"max_failures: 1000001 is not from 0 to 1000000"),
        (
            {"name": "b", "task": [{"name": name, "command": ["x"], "instances": 600_000} for name in "ab"]},
            "at most 1000000 instances, and this batch has 1200000 or more; split it",
        ),
        (_batch(instances=-4), r"instances: -4"),
        (_batch(cpus=-1), "cpus"),
        (_batch(cpus=0.0001), "cpus"),
        (_batch(cpus=0, mem=0), "needs some cpus"),
        (_batch(mem="12 parsecs"), "mem"),
        (_batch(after=["t"]), "wait for one another: t"),
        (_batch(after=["u"]), "there is no group 'u'"),
        (_batch(time_limit="soon"), "'soon' is not a duration"),
        (_batch(retries=-1), "retries: -1"),
        (_batch(name="a/b"), "invalid characters"),
        (_batch(env={"A=B": "x"}), "'A=B' cannot be the name"),
        (_batch(constraints=["rack"]), "constraints"),
        (_batch(ports=-1), "ports: -1"),
        (_batch(oom_kill="all"), "oom_kill: 'all' is not one of task, process"),
        (_batch(umask="27"), r"\(t\)\.umask: '27' is not three octal digits"),
        (_batch(umask="089"), "umask: '089' is not three octal digits"),
        (_batch(umask="1027"), "umask: '1027' is not three octal digits"),
        (_batch(umask="u=rwx"), "umask: 'u=rwx' is not three octal digits"),
        (_batch(umask=27), "umask.*put it in quotes"),
        (
            _batch(rlimits={"nofile": "2:1"}),
            r"\(t\)\.rlimits: 'nofile' has a soft limit of 2 above its hard limit of 1",
        ),
        (_batch(rlimits={"files": 1}), r"\.rlimits: there is no resource limit 'files'; name one of as"),
        (
            _batch(ports=1, container={"network": "bridge", "publish": ["PORT1:80"]}),
            r"container\.publish: PORT1 is published, but `ports` is 1; set it to 2 or more",
        ),
        (_batch(container={"network": "bridge", "publish": ["80"]}), r"container\.publish: '80' is no published port"),
        (
            _batch(ports=1, container={"network": "bridge", "publish": ["PORT0:80", "PORT0:81"]}),
            r"container\.publish: 'PORT0' is there twice for tcp",
        ),
        (
            _batch(ports=1, container={"network": "bridge", "publish": ["PORT99999:80"]}),
            r"'PORT99999:80': a task has at most 100 ports, PORT0 to PORT99",
        ),
        (_batch(container={"publish": ["1:80"]}), r"\.container: 'ports' lead into .* set 'network' to 'bridge'"),
        (_batch(container={"network": "bridge", "publish": ["0:1"]}), r"'host_port' must be from 1 to 65535, not 0"),
        (_batch(time_limit="99999999999999999999d"), r"\(t\)\.time_limit: '9{20}d' is longer than 100 years; write a"),
        (_batch(time_limit=10**400), r"time_limit: a number of \d+ bits is longer than 100 years"),
        (_batch(kill_grace="101000000h"), r"kill_grace: '101000000h' is longer than 100 years"),
        ({**_batch(), "failover_timeout": "36501d"}, "failover_timeout: '36501d' is longer than 100 years"),
        (_batch(cpus="1;mem:5"), "cpus: '1;mem:5' is not a number"),
        (_batch(mem="[1-5]"), r"mem: '\[1-5\]' is not a number"),
        (_batch(disk="{a}"), "disk: '{a}' is not a number"),
        (_batch(cpus=10**30), "'cpus' is above"),
        (_batch(command=["echo", "\ud800"]), r"\.command: '\\ud800' is not valid Unicode text; write it in UTF-8"),
        (_batch(command=["echo", "a\0b"]), r"\.command: 'a\\x00b' has a NUL character"),
        (_batch(command=[], shell="\udcff"), r"\.shell: .* is not valid Unicode"),
        (_batch(command=[], shell="\0"), r"\.shell: .* has a NUL"),
        (_batch(env={"A": "\udcff"}), r"\.env\.A: .* is not valid Unicode"),
        (_batch(env={"\udcff": "x"}), r"\.env: .* is not valid Unicode"),
        (_batch(env={"A": "\0"}), r"\.env\.A: .* has a NUL"),
        (_batch(uris=["/\udcff"]), r"\.uris: .* is not valid Unicode"),
        (
            _batch(uris=["rel/path"]),
            r"\.uris: 'path' must be an absolute path .* not 'rel/path'$",
        ),
        (_batch(uris=["ftp://x/y"]), r"\.uris: .*'ftp://x/y'"),
        (_batch(limits={"cpu": 1}), r"\.limits: 'cpu' cannot be limited; name one of cpus, mem"),
        (
            _batch(limits={"cpus": 0.5}),
            r"\.limits: 'cpus' limit of 500 thousandths is below its resource request of 1000",
        ),
        (_batch(limits={"mem": "1 foot"}), r"\.limits: mem: '1 foot' is not a number"),
        (_batch(user="\udcff"), r"\.user: .* is not valid Unicode"),
        (_batch(user="a b"), "invalid 'user' 'a b'"),
        (_batch(constraints=["rack==\udcff"]), r"\.constraints: .* is not valid Unicode"),
        ({**_batch(), "role": "\udcff"}, "role: .* is not valid Unicode"),
        ({"name": "b", "task": [{"name": "t", "command": ["x"]}] * 2}, "used twice"),
        ({"name": "b", "role": "a//b", "task": [{"name": "t", "command": ["x"]}]}, "two adjacent slashes"),
        ({"name": "", "task": [{"name": "t", "command": ["x"]}]}, "must not be empty"),
        ([], "needs a table, not a list"),
        (_batch(container={"image": "a:b:c"}), r"task\[0\] \(t\)\.container: "),
        (
            _batch(container={"network": "x"}),
            r"\.container: 'network' must be one of 'host', 'bridge', 'own', 'none'",
        ),
        (_batch(container={"type": "rkt"}), r"\.container: 'type' must be one of '', 'docker', 'linux', not 'rkt'"),
        (_batch(container={"pull": "now"}), r"\.container: 'pull' must be one of 'missing', 'always', 'never'"),
        (_batch(container={"type": "docker"}), r"\.container: 'image' is empty, but 'type' is 'docker'"),
        (_batch(container={"volumes": ["/a"]}), r"\.container\.volumes: '/a' is no volume; write HOST:CONTAINER or"),
        (_batch(container={"volumes": ["a:/b"]}), r"\.container\.volumes: 'a:/b' is no volume"),
        (_batch(container={"volumes": ["/a:/b:no"]}), r"\.container\.volumes: '/a:/b:no' is no volume"),
        (_batch(container={"volumes": ["/a:/b:ro:x"]}), r"\.container\.volumes: '/a:/b:ro:x' is no volume"),
        (
            _batch(container={"volumes": ["/a:/proc"]}),
            r"\.container: volume: 'container_path' '/proc' is the container",
        ),
        (_batch(container={"volumes": ["/a\0:/b"]}), r"\.container\.volumes: .* has a NUL"),
        (_batch(container={"image": "\udcff"}), r"\.container\.image: .* is not valid Unicode"),
        (_batch(container={"imge": "x"}), r"imge: unknown key.*did you mean 'image'"),
        (_batch(container={"image": "app"}, shell="x"), "exactly one of `command`"),
        (_batch(container={"network": "none"}, command=[]), "or a container's `image` that says what to run"),
    ],
)
def test_a_bad_batch_is_refused_with_its_field(data: Any, words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        batch_spec(data)


def test_a_container_is_read() -> None:
    table = {
        "image": "app:1",
        "type": "linux",
        "volumes": ["/srv:/data:ro", "/scratch:/tmp/x", "/a:/b:rw"],
        "network": "none",
        "pull": "never",
        "read_only_root": True,
    }
    volumes = (Volume("/srv", "/data", True), Volume("/scratch", "/tmp/x"), Volume("/a", "/b"))
    expected = ContainerSpec("app:1", "linux", volumes, "none", "never", True)

    assert batch_spec(_batch(container=table)).task[0].to_command().container == expected
    assert service_spec({"name": "web", "container": table}).to_command() == Command(
        (), container=expected, stop_signal=""
    )
    assert batch_spec(_batch()).task[0].to_command().container is None


EXAMPLES = sorted((Path(__file__).parents[4] / "examples").glob("*.toml"))


@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: path.stem)
def test_examples_are_specs(path: Path) -> None:
    data = tomllib.loads(path.read_text())
    tasks = batch_spec(data).task if "task" in data else (service_spec(data),)

    assert all((task.to_command().container is not None) == ("container" in path.stem) for task in tasks)


def test_there_are_examples() -> None:
    assert [path.stem for path in EXAMPLES] == ["containers", "ingress", "web_container"]


def test_a_service_is_read_and_a_bad_one_refused() -> None:
    assert service_spec({"name": "web", "command": ["x"], "instances": 0}).instances == 0
    with pytest.raises(InvalidInput, match=r"placement: 'any' is not one of spread, pack"):
        service_spec({"name": "web", "command": ["x"], "placement": "any"})
    with pytest.raises(InvalidInput, match=r"update\.order: 'surge' is not one of start-first, stop-first"):
        service_spec({"name": "web", "command": ["x"], "update": {"order": "surge"}})
    with pytest.raises(InvalidInput, match=r"update\.max_failures: 0"):
        service_spec({"name": "web", "command": ["x"], "update": {"max_failures": 0}})
    with pytest.raises(InvalidInput, match=r"did you mean 'start_within'"):
        service_spec({"name": "web", "command": ["x"], "update": {"start_withing": 0}})
    with pytest.raises(InvalidInput, match=r"update\.parallel: 0"):
        service_spec({"name": "web", "command": ["x"], "update": {"parallel": 0}})
    for text in ("0%", "101%", "25", "2.5%", "%"):
        with pytest.raises(InvalidInput, match=r"update\.parallel: .* is no number"):
            service_spec({"name": "web", "command": ["x"], "update": {"parallel": text}})
    with pytest.raises(InvalidInput, match=r"instance: unknown key.*did you mean 'instances'"):
        service_spec({"name": "web", "command": ["x"], "instance": 3})
    with pytest.raises(
        InvalidInput, match=r"task: unknown key; a file with `.*` at its top is a batch; use: mesos-actor apply"
    ):
        service_spec({"name": "b", "task": []})
    with pytest.raises(
        InvalidInput, match=r"instances: unknown key; a file with `.*` at its top is a service; use: mesos-actor apply"
    ):
        batch_spec({"name": "web", "instances": 3, "shell": "x"})


@pytest.mark.parametrize("field", ["backoff", "backoff_max", "failover_timeout", "kill_grace"])
def test_an_out_of_range_duration_of_a_service_is_refused(field: str) -> None:
    with pytest.raises(InvalidInput, match=rf"service\.{field}: '9{{20}}d' is longer than 100 years"):
        service_spec({"name": "web", "command": ["x"], field: "9" * 20 + "d"})
    with pytest.raises(InvalidInput, match=r"update\.healthy_after: .* is longer than 100 years"):
        service_spec({"name": "web", "command": ["x"], "update": {"healthy_after": "1" * 20}})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10m", 600_000),
        ("500ms", 500),
        (2, 2_000),
        ("1.5s", 1_500),
        (0.25, 250),
        ("1h", 3_600_000),
        ("7d", 604_800_000),
        ("36500d", 3_153_600_000_000),
    ],
)
def test_durations_are_exact(text: str | float, expected: int) -> None:
    assert duration_ms(text, "x") == expected
