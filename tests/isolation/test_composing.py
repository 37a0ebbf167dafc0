"""Several containerizers as one: who gets what, who answers, what nobody knows."""

from importlib import metadata
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation import composing
from mesos_actor.isolation import composing as containerizers
from mesos_actor.isolation.composing import ComposingContainerizer
from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.docker.containerizer import DockerContainerizer
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import OperationId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    ContainerUsage,
    ForgetContainer,
    KillContainer,
    LaunchContainer,
    MeasureContainers,
    RecoverContainers,
)
from mesos_actor.protocol.messages.values import Command, ContainerSpec
from mesos_actor.protocol.validation.container import TYPES, runs_in_engine
from mesos_actor.simulation.world.containers import FakeContainerizer, Survivors
from tests.isolation.benches import AGENT, FakeBench, launch
from tests.isolation.container_ids import own_id
from tests.isolation.docker.pretended_engine import PretendedEngine

A, B, C = own_id("a"), own_id("b"), own_id("c")
SLEEP = Command(("sleep", "100"))


class ComposedBench(FakeBench):
    """Two fakes as one; containers of ids that begin with `b` are of kind `two`, with `c` of an unknown one."""

    def _start(self) -> None:
        super()._start()
        self.second = getattr(self, "second", Survivors())
        both = {"one": FakeContainerizer(self.survivors), "two": FakeContainerizer(self.second)}
        self.both = ComposingContainerizer(both)
        self.both.start(self.inbox)

    def send(self, *messages: Message) -> None:
        for message in messages:
            self.both.on_message(AGENT, "", Principal("local"), message)
        self.both.on_flush()


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> ComposedBench:
    def kind(message: LaunchContainer) -> str:
        return {"b": "two", "c": "three"}.get(message.container_id[0], "")

    monkeypatch.setattr(composing, "kind_of", kind)
    return ComposedBench()


def test_each_launch_goes_to_the_containerizer_of_its_kind(bench: ComposedBench) -> None:
    bench.send(launch(A, SLEEP), launch(B, SLEEP))
    bench.expect(ContainerStarted, A)
    bench.expect(ContainerStarted, B)

    assert [*bench.survivors.containers] == [A]
    assert [*bench.second.containers] == [B]
    bench.send(KillContainer(B, 1_000), KillContainer(A, 1_000))
    assert bench.expect(ContainerExited, A).signal == 15
    assert bench.expect(ContainerExited, B).signal == 15
    bench.send(ForgetContainer(A), ForgetContainer(B))
    assert not (bench.survivors.containers or bench.second.containers or bench.both._owner)


def test_unknown_kind_fails_the_launch_and_goes_on_failing_it(bench: ComposedBench) -> None:
    bench.send(launch(C, SLEEP), launch(C, SLEEP), KillContainer(C, 0))

    text = "container.type: this agent has no 'three', only one, two; name one of these"
    for _ in range(3):
        assert bench.expect(ContainerFailed, C) == ContainerFailed(C, "spawn", text)
    bench.send(ForgetContainer(C), KillContainer(C, 0))
    assert bench.expect(ContainerExited, C).text == "no such container is known here"


def test_questions_to_all_are_answered_once(bench: ComposedBench) -> None:
    bench.send(launch(A, SLEEP), launch(B, SLEEP))
    bench.expect(ContainerStarted, A)
    bench.expect(ContainerStarted, B)
    bench.send(MeasureContainers((A, B), OperationId("m")))
    assert [usage.container_id for usage in bench.expect(ContainerUsage).usages] == [A, B]
    bench.restart_agent()
    bench.send(RecoverContainers((A, B)))
    assert {one.container_id for one in bench.expect(ContainersRecovered).containers} == {A, B}
    assert bench.inbox.take(ContainersRecovered, None) is None
    assert bench.inbox.take(ContainerUsage, None) is None

    bench.send(KillContainer(B, 0))
    assert bench.expect(ContainerExited, B).signal == 9
    assert bench.both.is_live(A) is True
    assert bench.both.is_live(B) is False


def test_containers_go_past_the_one_that_makes_none() -> None:
    plain, made = Survivors(), Survivors()
    both = ComposingContainerizer({"process": FakeContainerizer(plain), "docker": FakeContainerizer(made)})
    both.start(FakeBench().inbox)
    for container_id, command in ((A, SLEEP), (B, replace(SLEEP, container=ContainerSpec("app")))):
        both.on_message(AGENT, "", Principal("local"), launch(container_id, command))

    assert [*plain.containers] == [A]
    assert [*made.containers] == [B]


@pytest.mark.parametrize("kinds", [("process", "docker"), ("linux", "docker"), ("linux", "other")])
@pytest.mark.parametrize("spec", [ContainerSpec(), *(ContainerSpec("app", kind) for kind in TYPES)])
def test_every_type_runs_and_the_master_knows_where(kinds: tuple[str, str], spec: ContainerSpec) -> None:
    hosts = {kind: Survivors() for kind in kinds}
    both = ComposingContainerizer({kind: FakeContainerizer(host) for kind, host in hosts.items()})
    both.start(FakeBench().inbox)
    both.on_message(AGENT, "", Principal("local"), launch(A, replace(SLEEP, container=spec)))

    expected = "docker" if runs_in_engine(spec, composing.image_types_of(kinds)) else kinds[0]
    assert [kind for kind, host in hosts.items() if host.containers] == [expected]


def test_docker_is_refused_at_start_where_no_engine_answers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    engine = PretendedEngine(0)
    engine.away = True
    monkeypatch.setattr(composing, "open_engine", lambda: engine)
    config = ContainerizerConfig(work_dir=tmp_path, executor_environment=lambda _: {})

    with pytest.raises(ConfigError) as caught:
        containerizers.find("docker")(config)
    assert str(caught.value) == (
        "containerizers: 'docker' needs Docker Engine: the engine cannot be reached: pretended; "
        "start it, say by DOCKER_HOST where it listens, or leave 'docker' out"
    )


def test_docker_is_made_where_an_engine_answers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(composing, "open_engine", lambda: PretendedEngine(0))
    config = ContainerizerConfig(
        work_dir=tmp_path,
        executor_environment=lambda _: {},
        volume_roots=("/srv",),
        settings=ContainerSettings(container_pids_limit=7),
    )

    made = containerizers.find("docker")(config)
    assert isinstance(made, DockerContainerizer)
    assert made._options.pids_limit == 7
    assert made._options.volume_roots == ("/srv",)


def test_requests_of_strangers_are_refused(bench: ComposedBench) -> None:
    bench.both.on_message(AGENT, "", Principal("executor:x"), launch(A, SLEEP))

    assert not bench.survivors.containers


@pytest.mark.parametrize(("container", "kind"), [(None, ""), (SimpleNamespace(type="docker"), "docker")])
def test_kind_is_what_the_command_says(container: Any, kind: str) -> None:
    message: Any = SimpleNamespace(command=SimpleNamespace(container=container))
    assert composing.kind_of(message) == kind
    assert composing.kind_of(launch(A, SLEEP)) == ""


# -- by name --------------------------------------------------------------------------------------------------------


def test_installed_containerizer_is_found_by_its_entry_point(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    points = [
        metadata.EntryPoint("mine", "tests.isolation.test_composing:make_mine", containerizers.GROUP),
        metadata.EntryPoint("broken", "no_such_module_at_all:x", containerizers.GROUP),
        metadata.EntryPoint("number", "sys:maxsize", containerizers.GROUP),
    ]
    monkeypatch.setattr(metadata, "entry_points", lambda group: points if group == containerizers.GROUP else [])
    config = ContainerizerConfig(work_dir=tmp_path, executor_environment=lambda _: {})

    assert isinstance(containerizers.find("mine")(config), FakeContainerizer)
    for name, text in (
        ("other", "containerizers: there is no 'other'; installed are broken, docker, linux, mine, number, process"),
        ("broken", "cannot be loaded: ModuleNotFoundError"),
        ("number", "is no callable"),
    ):
        with pytest.raises(ConfigError) as caught:
            containerizers.find(name)
        assert text in str(caught.value)


def make_mine(config: ContainerizerConfig) -> FakeContainerizer:
    return FakeContainerizer(Survivors())
