"""Workdirs in a simulated cluster: they last as long as a job needs them, and only their team gets them."""

import hashlib
from typing import Any

import pytest

from mesos_actor.features.results import workdirs
from mesos_actor.features.results.shell import port, store
from mesos_actor.features.results.shell.catch_up import CatchUp
from mesos_actor.protocol.flow import PIECE_BYTES
from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, OperationId, Principal, Role, local
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import NOT_SAVED, FileData, ReadFile
from mesos_actor.protocol.messages.jobs import JobKind
from mesos_actor.protocol.messages.results import ReadWorkdir, SendWorkdir, WorkdirPiece
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.validation.workdirs import WorkdirName
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import answer_to, ask, data_of, instruct, submit

ID = OperationId("id")
CONTENT = bytes(range(251)) * 1_200
SLEEP = {"name": "t", "command": ["sleep", "9999"]}


@pytest.fixture(autouse=True)
def short_periods(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workdirs, "COLLECT_US", 10_000_000)
    monkeypatch.setattr(store, "UNCLAIMED_US", 5_000_000)
    monkeypatch.setattr(port, "PRUNE_US", 3_000_000)


class Downloader:
    """Stands for the first agent's port `workdirs`."""

    def __init__(self, sim: SimCluster) -> None:
        self._sim = sim
        self._pieces: list[WorkdirPiece] = []
        sim.agents[0].crash()
        sim.agents[0].host.add_port("workdirs", lambda: self)
        sim.agents[0].start()

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        assert isinstance(message, WorkdirPiece)
        self._pieces.append(message)

    def close(self) -> None:
        """It holds nothing."""

    def read(self, job: FrameworkId, name: str) -> bytes | str:
        self._sim.run(15)
        self._pieces.clear()
        for offset_bytes in (0, PIECE_BYTES):
            self._outlet.send(local("agent"), ReadWorkdir(OperationId(str(offset_bytes)), job, name, offset_bytes))
            self._sim.run(1)
        return self._pieces[0].error or b"".join(piece.data for piece in self._pieces)


def upload(content: bytes = CONTENT, role: str = "*") -> SendWorkdir:
    name = WorkdirName(hashlib.sha256(content).hexdigest(), len(content))
    return SendWorkdir(ID, role, str(name), 0, (content[:PIECE_BYTES], content[PIECE_BYTES:]))


def copies(sim: SimCluster, name: str) -> int:
    last = ReadWorkdir(ID, FrameworkId(""), name, PIECE_BYTES)
    return sum(store.ResultStore(master.results.connection).read_workdir(last) is not None for master in sim.masters)


def spec_of(kind: JobKind, name: str) -> dict[str, Any]:
    task = SLEEP | {"workdir": name}
    if kind == "service":
        return task
    if kind == "cron":
        return {"name": "t", "schedule": "@yearly", "task": [task]}
    return {"name": "t", "hold": True, "task": [task]}


@pytest.mark.slow
@pytest.mark.parametrize("confirms_alone", [False, True], ids=["as it is", "planted bug"])
def test_a_confirmed_workdir_survives_its_leader(confirms_alone: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if confirms_alone:
        monkeypatch.setattr(port._Poll, "majority", 1)
    sim = cluster(1, masters=3)
    downloader = Downloader(sim)
    name = data_of(ask(sim, upload()))
    leader = sim.leading_host()
    assert leader is not None
    leader.crash()

    job = submit(sim, "service", spec_of("service", name))

    assert downloader.read(job, name) == (workdirs.GONE if confirms_alone else CONTENT)


@pytest.mark.slow
@pytest.mark.parametrize("catches_up", [True, False], ids=["as it is", "planted bug"])
def test_a_master_that_was_away_gets_a_copy(catches_up: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not catches_up:
        monkeypatch.setattr(CatchUp, "begin", lambda *_: None)
    sim = cluster(1, masters=3)
    sim.run(2)
    away = next(master for master in sim.masters if master is not sim.leading_host())
    away.crash()
    name = data_of(ask(sim, upload()))
    submit(sim, "batch", spec_of("batch", name))

    sim.run(90)  # until the messages that wait for it are dropped
    away.start()
    sim.run(25)

    assert copies(sim, name) == (3 if catches_up else 2)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["batch", "service", "cron"])
def test_a_workdir_is_collected_only_when_no_job_needs_it(kind: JobKind) -> None:
    sim = cluster(1, master={"results_max_age_ms": 1_000, "registry_max_age_ms": 25_000})
    first = latest = data_of(ask(sim, upload()))
    job = submit(sim, kind, spec_of(kind, first))
    if kind != "batch":
        sim.run(2)
        latest = data_of(ask(sim, upload(CONTENT + b"edit")))
        instruct(sim, job, "apply", spec=spec_of(kind, latest))
    sim.run(25)
    sim.masters[0].crash()
    sim.run(20)
    sim.masters[0].start()
    sim.run(25)

    assert copies(sim, latest) == 1
    assert copies(sim, first) == (0 if kind == "cron" else 1)  # a service can roll back

    data_of(ask(sim, Teardown(job, ID)))
    sim.run(25)
    if kind == "batch":  # a rerun may still need it
        assert copies(sim, first) == 1
        sim.run(25)
    assert copies(sim, first) == copies(sim, latest) == 0


def test_a_workdir_is_stored_once_and_an_unused_one_makes_space() -> None:
    sim = cluster(1, master={"results_max_bytes": 400_000})
    question = SendWorkdir(ID, "*", upload().workdir)
    assert ask(sim, question).reason == "incomplete"
    assert data_of(ask(sim, upload())) == data_of(ask(sim, upload()))
    assert ask(sim, question).reason == "exists"
    assert "results_max_bytes" in ask(sim, upload(CONTENT + b"edit")).text

    sim.run(25)

    data_of(ask(sim, upload(CONTENT + b"edit")))
    assert ask(sim, question).reason == "incomplete"


@pytest.mark.slow
def test_another_team_can_neither_read_nor_spoil_a_workdir() -> None:
    sim = cluster(1)
    downloader = Downloader(sim)
    rules = tuple(AccessRule(user, (), (":agent",), (Role(role),)) for user, role in (("ann", "ads"), ("bob", "ml")))
    data_of(ask(sim, ChangeAccess(ID, rules), "cluster"))
    data_of(ask(sim, SendWorkdir(ID, "*", upload().workdir + "ads", 0, (bytes(PIECE_BYTES),)), "bob"))
    name = data_of(ask(sim, upload()))
    own = submit(sim, "service", spec_of("service", name))
    held = submit(sim, "batch", spec_of("batch", name))
    foreign = submit(sim, "service", spec_of("service", name), "bob")

    assert downloader.read(own, name) == CONTENT
    assert "not sent for this job's team" in str(downloader.read(foreign, name))
    assert downloader.read(held, name) == "the job has no task on this host"
    assert ask(sim, upload(role="ads"), "bob").reason == "unauthorized"
    as_result = ReadFile(ContainerId(name), FrameworkId(""), "", 0, 9, ID, agent_id=workdirs.WORKDIRS)
    assert answer_to(sim, as_result, "bob") == FileData(ID, 0, 0, error=NOT_SAVED, problem="not-saved")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "after", "rights", "is_kept"),
    [
        ("*", "* lab", (), True),
        ("* ads", "* lab ads", (), True),
        ("* ads/eu", "* lab ads/eu", (), True),
        ("*", "*", ("all",), True),
        ("* ads", "* lab", (), False),
    ],
)
def test_a_job_keeps_its_workdir_unless_its_owner_leaves_the_team(
    before: str, after: str, rights: tuple[str, ...], is_kept: bool
) -> None:
    sim = cluster(1)
    downloader = Downloader(sim)

    def give_ann(roles: str, rights: tuple[str, ...]) -> None:
        rule = AccessRule("ann", (), (":agent",), tuple(map(Role, roles.split())), rights=rights)
        data_of(ask(sim, ChangeAccess(OperationId(f"{roles} {rights}"), (rule,)), "cluster"))

    give_ann(before, ())
    name = data_of(ask(sim, upload()))
    job = submit(sim, "service", spec_of("service", name))

    give_ann(after, rights)

    assert (downloader.read(job, name) == CONTENT) == is_kept


@pytest.mark.parametrize("offset_bytes", [-PIECE_BYTES, 1, PIECE_BYTES, 1 << 62])
def test_a_piece_that_does_not_fit_its_archive_is_refused(offset_bytes: int) -> None:
    piece = SendWorkdir(ID, "*", upload().workdir, offset_bytes, (bytes(PIECE_BYTES),))

    assert ask(cluster(1), piece).reason == "invalid"


@pytest.mark.slow
def test_a_quiet_cluster_collects_again_when_it_gets_a_workdir(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workdirs, "QUIET_US", 100_000_000)
    sim = cluster(1, master={"results_max_age_ms": 1_000})
    sim.run(120)

    name = data_of(ask(sim, upload()))
    assert copies(sim, name) == 1
    sim.run(25)

    assert copies(sim, name) == 0
