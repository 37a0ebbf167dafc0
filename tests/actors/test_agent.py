"""The agent, handler by handler: what it keeps, what it sends, and in which order."""

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Persist, Send
from mesos_actor.actors.agent_parts.registration import MAX_QUEUED_TASKS
from mesos_actor.actors.task_history import BRIEF_TEXT
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    OperationId,
    Principal,
    Role,
    TaskId,
    Term,
    UpdateId,
    node_of,
)
from mesos_actor.protocol.messages.agents import (
    AcknowledgeUpdate,
    KillTaken,
    KillTask,
    Ping,
    Pong,
    RecalledTasks,
    RegisterAgent,
    Registered,
    RunTasks,
    ShutdownAgent,
    ShutdownExecutor,
    ShutdownFramework,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.containers import (
    CollectGarbage,
    ContainerExited,
    ContainerFailed,
    ContainersRecovered,
    ContainerStarted,
    ContainerUsage,
    FileData,
    ForgetContainer,
    KillContainer,
    KnownSandbox,
    LaunchContainer,
    MeasureContainers,
    ReadFile,
    RecoverContainers,
    RecoveredContainer,
    ReportCondition,
    RoomMade,
    UpdateContainer,
    Usage,
    WriteFile,
)
from mesos_actor.protocol.messages.executors import (
    ExecutorAcknowledged,
    ExecutorRegistered,
    KillExecutorTask,
    LaunchTasks,
    ShutdownYourself,
)
from mesos_actor.protocol.messages.records import AgentIdentityRecord, Location, TaskRecord
from mesos_actor.protocol.messages.scheduler import ExecutorLost, FromExecutor, Refused, ToExecutor, Update
from mesos_actor.protocol.messages.values import Command, ContainerSpec, FrameworkInfo, SandboxPath, Status, Task
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from tests.actors.agent_bench import (
    CPUS,
    DAY_MS,
    EXECUTOR,
    M1,
    M2,
    PORT,
    RUNNER,
    SETTINGS,
    WHO,
    Bench,
    F,
    acknowledge_all,
    bench,
    command,
    custom,
    launch,
    news,
    only,
    register_executor,
    registered,
    run,
    start,
    updates,
    with_executor,
)

__all__ = ["bench"]

# -- registration ---------------------------------------------------------------------------------------------------


def test_a_fresh_agent_keeps_its_registration_before_it_registers() -> None:
    bench = Bench()

    kinds = [type(e) for e in bench.ctx.effects if isinstance(e, Persist | Send)]
    assert kinds == [Persist, Send, Send]
    assert bench.ctx.sent()[0] == (PORT, RecoverContainers(()))  # a former agent's tasks, whose records are gone
    identity = bench.disk["identity"]
    message = only(RegisterAgent, [m for _, m in bench.ctx.sent()])
    assert isinstance(identity, AgentIdentityRecord)
    assert message.registration == identity.registration
    assert message.agent_id == ""
    assert message.info.address == "tcp://10.0.0.9:5051/agent"


def test_an_unanswered_agent_goes_from_master_to_master_with_longer_pauses() -> None:
    bench = Bench()
    asked, longest = [], 0

    for _ in range(40):
        before = bench.now_us
        bench.fire("register")
        longest = max(longest, bench.timers["register"] - bench.now_us, bench.now_us - before)
        asked += [to for to, _ in bench.ctx.sent()]

    assert asked == [M2, M1] * 20
    assert 5_000_000 < longest <= 60_000_000


def test_registering_keeps_the_id_before_all_else_and_cancels_the_search() -> None:
    bench = Bench()
    bench.tell(M1, registered())

    assert isinstance(bench.ctx.effects[0], Persist)
    record = bench.disk["identity"]
    assert isinstance(record, AgentIdentityRecord)
    assert record.agent_id == "c-S1"
    assert record.cluster_id == "c"
    assert record.term == 3
    assert "register" not in bench.timers
    assert "ping" in bench.timers


def test_a_master_that_does_not_lead_is_followed_to_the_one_that_does() -> None:
    bench = Bench()

    bench.tell(M1, Refused("not-leading", "", leader=M2))

    assert [to for to, _ in bench.ctx.sent()] == [M2]


@pytest.mark.parametrize("dies", [False, True])
def test_a_named_leader_that_dies_while_it_is_asked_is_not_waited_for(dies: bool) -> None:
    bench = Bench()
    bench.tell(M1, Refused("not-leading", "", leader=M2))
    if dies:
        bench.lose(node_of(M2))

    bench.fire("register")

    assert [to for to, _ in bench.ctx.sent()] == [M1 if dies else M2]


def test_two_masters_that_name_each_other_make_no_storm() -> None:
    bench = Bench()
    sent = 0

    for n in range(100):
        bench.tell((M1, M2)[n % 2], Refused("not-leading", "", leader=(M2, M1)[n % 2]))
        sent += len(bench.ctx.sent())

    assert sent < 10


@pytest.mark.parametrize(
    "message", [Refused("unauthorized", "who?"), Refused("invalid", "who?", fatal=True), ShutdownAgent("who?")]
)
def test_a_refused_agent_exits(message: Message) -> None:
    bench = Bench()

    bench.tell(M1, message)

    assert bench.stopped() == ["who?"]
    assert "register" not in bench.timers


def test_another_clusters_master_is_not_obeyed(bench: Bench) -> None:
    bench.lose("tcp://10.0.0.1:5050")
    bench.fire("register")

    bench.tell(M1, Registered(AgentId("x-S1"), ClusterId("x"), Term(9), 1_000))

    assert "use another work directory" in bench.stopped()[0]
    record = bench.disk["identity"]
    assert isinstance(record, AgentIdentityRecord)
    assert record.cluster_id == "c"


def test_an_older_leader_cannot_register_the_agent(bench: Bench) -> None:
    bench.lose("tcp://10.0.0.1:5050")
    bench.fire("register")

    bench.tell(M1, Registered(AgentId("c-S1"), ClusterId("c"), Term(2), 1_000))

    assert bench.logged() == ["registered_ignored"]
    assert not bench.agent.registration.connected


def test_a_copied_work_directory_is_a_new_agent_that_says_nothing_of_the_others_tasks() -> None:
    here, there = (msgspec.structs.replace(SETTINGS, location=Location(hardware=name)) for name in ("here", "there"))
    original = Bench(here)
    original.tell(M1, registered())
    start(original, command("t"))
    original.port(ContainerExited(start(original, command("ended")), 0))
    disk = dict(original.disk)

    copy = Bench(there, dict(disk))
    assert "work_directory_copied" in copy.logged()
    assert list(copy.disk) == ["identity"]
    (new,) = copy.disk.values()
    assert isinstance(new, AgentIdentityRecord)
    assert new.agent_id == ""
    assert new.location.hardware == "there"
    sent = [m for _, m in copy.ctx.sent()]
    assert only(RecoverContainers, sent).container_ids == ()
    message = only(RegisterAgent, sent)
    assert not (message.agent_id or message.tasks)
    assert "work_directory_copied" not in copy.restart().logged()

    for settings in (here, msgspec.structs.replace(there, moved=True)):
        same = Bench(settings, dict(disk))
        assert only(RecoverContainers, [m for _, m in same.ctx.sent()]).container_ids
        assert same.agent.registration.agent_id == "c-S1"
        assert "work_directory_copied" not in Bench(msgspec.structs.replace(settings, moved=False), same.disk).logged()


def test_a_refused_agent_names_its_running_containers(bench: Bench) -> None:
    containers = [start(bench, command(f"t{number}")) for number in range(2)]

    bench.tell(M1, ShutdownAgent("not wanted"))

    (text,) = bench.stopped()
    assert text.startswith(f"not wanted. 2 of its containers run on without an agent: t0 ({containers[0]}), t1 (")


def test_pings_are_answered_and_their_absence_noticed(bench: Bench) -> None:
    bench.now_us += 20_000_000
    assert bench.tell(M1, Ping(Term(3))) == [Pong(AgentId("c-S1"))]
    assert bench.timers["ping"] == bench.now_us + 25_000_000

    assert isinstance(bench.fire("ping")[0], RegisterAgent)


def test_a_master_that_does_not_know_us_is_registered_with_at_once(bench: Bench) -> None:
    messages = bench.tell(M1, Ping(Term(3), connected=False))

    assert [type(m) for m in messages] == [Pong, RegisterAgent]


def test_a_new_leader_may_call_for_the_agent(bench: Bench) -> None:
    bench.tell(M2, Ping(Term(4), connected=False))

    assert [(to, type(m)) for to, m in bench.ctx.sent()] == [(M2, Pong), (M2, RegisterAgent)]


def test_an_operators_request_is_confirmed(bench: Bench) -> None:
    container = start(bench, command("t"))
    request = KillTask(Term(3), F, TaskId("t"), 0, Principal("ops"))

    messages = bench.tell(M1, request)
    assert [type(message) for message in messages] == [Update, KillContainer, KillTaken]
    assert messages[-1] == KillTaken(F, TaskId("t"))
    bench.port(ContainerExited(container, 0, signal=15, killed=True))
    assert only(KillTaken, bench.tell(M1, request)), "it has ended"
    assert bench.tell(M2, request) == []


@pytest.mark.parametrize("principal", ["executor:x", "mallory"])
def test_only_the_master_is_obeyed(bench: Bench, principal: str) -> None:
    for message in (run(command("t")), KillTask(Term(3), F, TaskId("t")), ShutdownFramework(Term(3), F), Ping(Term(9))):
        assert bench.tell(M1, message, principal) == []
    assert bench.tell(M2, run(command("t"))) == []
    assert bench.tell(EXECUTOR, ContainerExited(ContainerId("c"), 0), principal) == []


def test_running_tasks_match_the_report_to_a_new_master(bench: Bench) -> None:
    """Cut off, it has asked another master; then a request of the one that it left arrives. If that task ran, the
    new master would answer the framework's question with GONE."""
    start(bench, command("known"))
    report = only(RegisterAgent, bench.fire("ping"))
    assert [r.task_id for r in report.tasks] == ["known"]

    assert bench.tell(M1, run(command("known"), command("t"))) == []

    assert [r.task_id for r in only(RegisterAgent, bench.fire("register")).tasks] == ["known"]
    assert updates(bench.tell(M1, run(command("late")))) == [("late", "DROPPED", "AGENT_DISCONNECTED")]
    assert bench.logged() == ["not_connected"]
    messages = bench.tell(M2, msgspec.structs.replace(registered(), launched=((F, TaskId("t")),)))
    assert [m for m in messages if isinstance(m, LaunchContainer)] == []


@pytest.mark.parametrize("term", [3, 4])
@pytest.mark.parametrize("launched", [(), ((F, TaskId("t")),)])
def test_a_request_of_the_master_that_is_being_asked_waits_for_its_answer(
    launched: tuple[tuple[FrameworkId, TaskId], ...], term: int
) -> None:
    """A slow master answers a first question, which has been repeated, and offers what is here at once."""
    bench = Bench()
    bench.fire("register")
    bench.tell(M2, msgspec.structs.replace(registered(), attempt=1))
    assert bench.tell(M2, run(command("t"), command("other"), term=term)) == []
    assert bench.tell(M1, run(command("t"))) == [], "the one that was asked before"

    missing = ((F, TaskId("t")), (F, TaskId("other")))
    messages = bench.tell(M2, msgspec.structs.replace(registered(missing), launched=launched))

    runs = [m.container_id.partition(".")[0] for m in messages if isinstance(m, LaunchContainer)]
    wanted = ["t"] if launched and term == 3 else []
    assert runs == wanted
    assert updates(messages) == [(t, "DROPPED", "RECONCILIATION") for t in ("t", "other") if t not in wanted]
    assert updates(bench.tell(M2, registered(missing))) == [], "all of it was said"


@pytest.mark.parametrize("why", ["link", "condition", "many"])
def test_a_postponed_request_may_be_discarded(why: str) -> None:
    bench = Bench()
    tasks = [command(f"t{number}") for number in range(MAX_QUEUED_TASKS + 1 if why == "many" else 1)]
    bench.tell(M1, run(*tasks))
    if why == "link":
        bench.lose("tcp://10.0.0.1:5050")
    if why == "condition":
        bench.port(ReportCondition("launcher", "it does not answer", blocks_launches=True))
    key = (F, TaskId("t0"))
    messages = bench.tell(M1, msgspec.structs.replace(registered((key,)), launched=(key,)))

    assert updates(messages) == [("t0", "DROPPED", "RECONCILIATION")]


def test_only_the_answer_to_the_newest_registration_counts(bench: Bench) -> None:
    """The master handles a first registration, then the framework's acknowledgement, then a second registration that
    was sent before that and still names the task."""
    container = launch(bench, command("t"))
    news = bench.port(ContainerStarted(container, 7))
    bench.port(ContainerExited(container, 0))
    bench.lose("tcp://10.0.0.1:5050")
    (first,) = [m for m in bench.fire("register") if isinstance(m, RegisterAgent)]
    (second,) = [m for m in bench.fire("register") if isinstance(m, RegisterAgent)]
    told = [updates(bench.tell(M1, msgspec.structs.replace(registered(), attempt=first.attempt)))]
    acknowledge_all(bench, news)

    assert bench.agent.registration.connected is False
    assert first.attempt != second.attempt
    told.append(updates(bench.tell(M1, registered())))
    assert told == [[], [("t", "RUNNING", ""), ("t", "FINISHED", "")]]


def test_a_registration_is_meant_for_one_term_and_says_what_was_true_in_it(bench: Bench) -> None:
    """It was told to a master that led only later, when the agent had taken part in a term between. That master asks
    it to say so again; and until it has heard, no older leader gives it anything that it did not tell of."""
    start(bench, command("old"))
    bench.lose("tcp://10.0.0.1:5050")
    late = only(RegisterAgent, bench.fire("register"))
    assert late.term == 3
    refused = Refused("other-term", "", leader=M2, about="RegisterAgent", term=Term(5))
    again = only(RegisterAgent, bench.tell(M2, refused))
    assert again.term == 5
    assert again.attempt != late.attempt
    assert bench.tell(M2, refused) == []

    between = msgspec.structs.replace(registered(), attempt=again.attempt, term=Term(4))
    bench.tell(M1, between)
    assert bench.agent.registration.is_searching
    bench.tell(M2, msgspec.structs.replace(registered(), attempt=again.attempt, term=Term(5)))
    assert bench.agent.registration.connected
    bench.tell(M2, refused)
    assert bench.agent.registration.connected, "of a question of long ago"


def test_a_single_master_that_calls_itself_otherwise_than_we_do_is_found_after_each_restart() -> None:
    bench = Bench(msgspec.structs.replace(SETTINGS, masters=(M1,)))
    itself = Address("tcp://10.9.9.9:5050/master")
    bench.tell(M1, registered())
    for term in (4, 5, 6):
        bench.lose("tcp://10.0.0.1:5050")
        bench.fire("register")
        refused = Refused("other-term", "", leader=itself, about="RegisterAgent", term=Term(term))
        assert only(RegisterAgent, bench.tell(M1, refused)).term == term
        bench.tell(M1, msgspec.structs.replace(registered(), term=Term(term)))
        assert bench.agent.registration.connected is True
        assert bench.agent.registration.master == M1


def test_a_master_with_a_stale_term_is_logged(bench: Bench) -> None:
    bench.lose("tcp://10.0.0.1:5050")
    bench.fire("register")

    assert bench.tell(M2, Refused("other-term", "", leader=M2, term=Term(2))) == []
    assert bench.logged()[-1] == "master_of_the_past"
    assert bench.tell(M2, Refused("not-leading", "", leader=M1, term=Term(2))) == [], "an old hint"


def test_a_slow_followers_redirect_after_the_registration_is_no_warning(bench: Bench) -> None:
    assert bench.tell(M2, Refused("not-leading", "", leader=M1)) == []

    assert bench.agent.registration.connected
    assert bench.logged()[-1] == "redirected_late"


def test_a_slow_leader_is_not_asked_again_while_the_last_question_is_on_its_way(bench: Bench) -> None:
    bench.lose("tcp://10.0.0.1:5050")
    first = only(RegisterAgent, bench.fire("register"))
    only(RegisterAgent, bench.fire("register"))
    where = bench.agent.registration._search.current

    bench.tell(where, msgspec.structs.replace(registered(), attempt=first.attempt))

    assert not bench.agent.registration.connected
    assert "registered_late" in bench.logged()


def test_a_call_names_the_term_and_the_next_question_too(bench: Bench) -> None:
    bench.lose("tcp://10.0.0.1:5050")
    bench.fire("register")

    assert only(RegisterAgent, bench.tell(M1, Ping(Term(9), connected=False))).term == 9
    assert [m for m in bench.tell(M1, Ping(Term(9), connected=False)) if isinstance(m, RegisterAgent)] == []
    again = only(RegisterAgent, bench.tell(M1, Ping(Term(10), connected=False)))
    assert again.term == 10
    bench.fire("register")
    assert bench.agent.registration.term == 10, "a term never falls"


def test_the_term_of_a_leader_that_somebody_named_is_used_at_once(bench: Bench) -> None:
    bench.lose("tcp://10.0.0.1:5050")
    bench.fire("register")

    named = Refused("not-leading", "", leader=M2, about="RegisterAgent", term=Term(7))
    assert only(RegisterAgent, bench.tell(M1, named)).term == 7


def test_a_lost_master_pauses_updates_and_coming_back_sends_them_again(bench: Bench) -> None:
    container = start(bench, command("t"))
    bench.lose("tcp://10.0.0.1:5050")

    assert updates(bench.port(ContainerExited(container, 0))) == []
    report = only(RegisterAgent, bench.fire("register"))
    assert [(r.task_id, r.state.value, r.container_id) for r in report.tasks] == [("t", "FINISHED", container)]
    assert report.frameworks == ((F, WHO),)
    assert updates(bench.tell(M1, registered())) == [("t", "RUNNING", ""), ("t", "FINISHED", "")]


def test_a_missing_task_is_reported_as_dropped_exactly_once(bench: Bench) -> None:
    start(bench, command("here"))
    missing = registered(missing_tasks=((F, TaskId("here")), (F, TaskId("gone"))))

    messages = bench.tell(M1, missing)

    assert updates(messages) == [("gone", "DROPPED", "RECONCILIATION")]
    assert only(Update, messages).status.update_id
    assert updates(bench.tell(M1, missing)) == []
    acknowledge_all(bench, messages)
    assert not [key for key in bench.disk if "gone" in key]


# -- the life of a command task -------------------------------------------------------------------------------------


def test_a_task_is_persisted_before_its_container_is_launched(bench: Bench) -> None:
    messages = bench.tell(M1, run(command("t")))

    launched = only(LaunchContainer, messages)
    order = [e.key if isinstance(e, Persist) else "send" for e in bench.ctx.effects if isinstance(e, Persist | Send)]
    assert order == ["framework/c-0000", "task/c-0000/t", "send"]
    assert launched.container_id.startswith("t.") and len(launched.container_id) == 14
    assert launched.env == {
        "MESOS_TASK_ID": "t",
        "MESOS_FRAMEWORK_ID": F,
        "MESOS_CONTAINER_ID": launched.container_id,
        "MESOS_AGENT_ID": "c-S1",
    }


def test_the_whole_life_of_a_task_leaves_nothing_behind(bench: Bench) -> None:
    before = dict(bench.disk)
    container = launch(bench, command("t"))

    running = bench.port(ContainerStarted(container, 7))
    assert updates(running) == [("t", "RUNNING", "")]
    finished = bench.port(ContainerExited(container, 0))
    assert updates(finished) == [("t", "FINISHED", "")]
    assert finished[-1] == ForgetContainer(container)
    last = [type(e) for e in bench.ctx.effects if isinstance(e, Persist | Send)]
    assert last == [Persist, Send, Send]
    acknowledge_all(bench, running + finished)

    assert bench.disk == before | bench.ended()
    assert bench.agent.streams.streams == {}
    assert bench.agent.workload.containers == {}
    assert bench.agent.workload.run_count == 0


@pytest.mark.parametrize(
    ("exited", "state", "reason", "text"),
    [
        (ContainerExited(ContainerId(""), 0), "FINISHED", "", "Command exited with status 0"),
        (ContainerExited(ContainerId(""), 3), "FAILED", "COMMAND_FAILED", "Command exited with status 3"),
        (ContainerExited(ContainerId(""), None, 9), "FAILED", "COMMAND_FAILED", "terminated with signal SIGKILL"),
        (ContainerExited(ContainerId(""), text="launcher died"), "FAILED", "EXIT_STATUS_UNKNOWN", "launcher died"),
        (ContainerExited(ContainerId(""), None, 15, killed=True), "KILLED", "", "signal SIGTERM"),
    ],
)
def test_how_a_command_ends_is_told(bench: Bench, exited: ContainerExited, state: str, reason: str, text: str) -> None:
    container = start(bench, command("t"))

    messages = bench.port(msgspec.structs.replace(exited, container_id=container))

    status = only(Update, messages).status
    assert status.state == state
    assert status.reason == reason
    assert text in status.message
    assert status.exit_status == exited.exit_status
    assert status.signal == exited.signal
    assert status.source == Source.AGENT
    assert status.container_id == container
    assert status.agent_id == "c-S1"


@pytest.mark.parametrize(
    ("reason", "told"),
    [
        ("fetch", "FETCH_FAILED"),
        ("fetch-full", "STORAGE_FULL"),
        ("processors", "NO_FREE_PROCESSORS"),
        ("spawn", "CONTAINER_LAUNCH_FAILED"),
        ("?", "CONTAINER_LAUNCH_FAILED"),
    ],
)
def test_a_command_that_never_ran_has_failed(bench: Bench, reason: str, told: str) -> None:
    container = launch(bench, command("t"))

    messages = bench.port(ContainerFailed(container, reason, "no such file"))
    if reason == "fetch-full":
        messages = bench.port(RoomMade())

    assert updates(messages) == [("t", "FAILED", told)]
    assert ForgetContainer(container) in messages


def test_the_same_task_twice_is_launched_once(bench: Bench) -> None:
    launch(bench, command("t"))

    assert bench.tell(M1, run(command("t"), command("t"))) == []


def test_reports_of_unknown_containers_are_dismissed(bench: Bench) -> None:
    assert bench.port(ContainerStarted(ContainerId("x"), 1)) == [KillContainer(ContainerId("x"), 0)]
    assert bench.port(ContainerExited(ContainerId("x"), 1)) == [ForgetContainer(ContainerId("x"))]
    assert bench.port(ContainerFailed(ContainerId("x"), "spawn", "")) == [ForgetContainer(ContainerId("x"))]


def test_requests_of_an_older_term_are_refused(bench: Bench) -> None:
    start(bench, command("known"))

    messages = bench.tell(M2, run(command("known"), command("t"), term=2))

    assert updates(messages) == [("t", "DROPPED", "AGENT_STALE_TERM")]
    assert [to for to, _ in bench.ctx.sent()] == [M2]
    assert bench.tell(M1, KillTask(Term(2), F, TaskId("known"))) == []
    assert bench.tell(M1, ShutdownFramework(Term(2), F)) == []


def test_too_many_tasks_are_dropped_with_a_clear_text(bench: Bench) -> None:
    messages = bench.tell(M1, run(*(command(f"t{n}") for n in range(5))))

    dropped = only(Update, messages).status
    assert dropped.task_id == "t4"
    assert dropped.reason == Reason.AGENT_FULL
    assert "4 tasks already (max_tasks)" in dropped.message


@pytest.mark.parametrize("task", [command("a/b"), Task(TaskId("t"), CPUS), command("t", executor=RUNNER), command("")])
def test_an_impossible_task_is_an_error(bench: Bench, task: Task) -> None:
    before = dict(bench.disk)

    assert updates(bench.tell(M1, run(task))) == [(task.task_id, "ERROR", "TASK_INVALID")]
    assert bench.disk == before


def test_a_long_name_is_cut_in_the_containers_name(bench: Bench) -> None:
    assert len(launch(bench, command("x" * 255))) == 8 + 13
    assert launch(bench, command("\U0001f600" * 60)).startswith("task.")


def test_a_command_runs_as_its_frameworks_user(bench: Bench) -> None:
    message = RunTasks(Term(3), F, FrameworkInfo("fw", user="ann"), Role("*"), (command("t"),))

    assert only(LaunchContainer, bench.tell(M1, message)).command.user == "ann"


@pytest.mark.parametrize(("exit_status", "signal"), [(None, 15), (0, None), (3, None)])
def test_a_task_that_runs_too_long_is_killed_and_has_failed(
    bench: Bench, exit_status: int | None, signal: int | None
) -> None:
    container = start(bench, command("t", max_completion_ms=5_000, kill_grace_ms=70))
    name = f"completion:{container}"
    assert bench.timers[name] == bench.now_us + 5_000_000

    assert bench.fire(name) == [KillContainer(container, 70)]
    messages = bench.port(ContainerExited(container, exit_status, signal, killed=True))

    assert updates(messages) == [("t", "FAILED", "MAX_COMPLETION_TIME_REACHED")]
    assert bench.agent.workload.limited == {}


def test_unacknowledged_updates_come_again_by_one_timer(bench: Bench) -> None:
    for name in ("a", "b"):
        start(bench, command(name))

    assert updates(bench.fire("updates")) == [("a", "RUNNING", ""), ("b", "RUNNING", "")]
    assert bench.timers["updates"] == bench.now_us + 20_000_000


def test_an_acknowledgement_that_ends_nothing_is_saved_soon(bench: Bench) -> None:
    container = launch(bench, command("t"))
    acknowledge_all(bench, bench.port(ContainerStarted(container, 7)))
    bench.fire("acknowledgements")

    again = bench.restart()
    again.port(ContainersRecovered((RecoveredContainer(container, True),)))

    assert updates(again.tell(M1, registered())) == []


def test_a_graceful_stop_saves_what_was_acknowledged_and_ends_nothing(bench: Bench) -> None:
    container = launch(bench, command("t"))
    acknowledge_all(bench, bench.port(ContainerStarted(container, 7)))

    assert bench._turn(bench.agent.on_stop) == []
    again = bench.restart()
    again.port(ContainersRecovered((RecoveredContainer(container, True),)))
    assert updates(again.tell(M1, registered())) == []


# -- kill -----------------------------------------------------------------------------------------------------------


def kill(name: str, grace_ms: int = -1) -> KillTask:
    return KillTask(Term(3), F, TaskId(name), grace_ms)


def test_killing_a_running_task_is_told_before_and_after(bench: Bench) -> None:
    container = start(bench, command("t", kill_grace_ms=900))

    messages = bench.tell(M1, kill("t"))
    assert updates(messages) == [("t", "KILLING", "")]
    assert messages[-1] == KillContainer(container, 900)
    assert bench.tell(M1, kill("t", 0)) == [KillContainer(container, 0)]
    assert updates(bench.port(ContainerExited(container, None, 9, killed=True))) == [("t", "KILLED", "")]
    assert bench.tell(M1, kill("t")) == []


@pytest.mark.parametrize(("reached", "told"), [(True, "KILLED"), (False, "FINISHED")])
def test_a_killed_task_is_finished_only_if_it_ended_before_the_kill(bench: Bench, reached: bool, told: str) -> None:
    container = start(bench, command("t", max_completion_ms=5_000))
    bench.tell(M1, kill("t", 9_000))
    assert bench.fire(f"completion:{container}") == [KillContainer(container, 3_000)]

    assert updates(bench.port(ContainerExited(container, 0, killed=reached))) == [("t", told, "")]


def test_a_task_killed_during_launch_never_runs_for_its_framework(bench: Bench) -> None:
    container = launch(bench, command("t"))

    assert bench.tell(M1, kill("t")) == [KillContainer(container, 3_000)]
    assert bench.port(ContainerStarted(container, 7)) == []
    ended = bench.port(ContainerExited(container, None, 15, killed=True))
    assert updates(ended) == [("t", "KILLED", "TASK_KILLED_DURING_LAUNCH")]


def test_killing_an_unknown_task_is_answered_without_an_update_id(bench: Bench) -> None:
    update = only(Update, bench.tell(M1, kill("t")))

    assert update.status.state == TaskState.DROPPED
    assert update.status.reason == Reason.EXECUTOR_TERMINATED
    assert update.status.update_id == ""


def test_the_principal_of_a_kill_is_stored_with_the_tasks_end(bench: Bench) -> None:
    container = start(bench, command("t"))
    bench.tell(M1, KillTask(Term(3), F, TaskId("t"), killed_by=Principal("ann")))
    acknowledge_all(bench, bench.port(ContainerExited(container, None, 15, killed=True)))

    (task,) = bench.agent.workload.ended
    assert task.history[-1][1] == "KILLED"
    assert task.history[-1][3].endswith("; killed at the request of 'ann', not of its job")


def recalled(message: Message) -> tuple[str, str]:
    """What the master is told, for its own memory alone, of a task whose framework is gone."""
    assert isinstance(message, RecalledTasks) and message.unasked
    (task,) = message.tasks
    return task.task_id, task.state.value


@pytest.mark.parametrize("has_registered_again", [False, True])
@pytest.mark.parametrize("text", ["no such file", "no such file" * 10], ids=["short", "long"])
def test_an_end_is_reported_in_full_only_if_a_registration_has_shortened_it(
    bench: Bench, text: str, has_registered_again: bool
) -> None:
    container = launch(bench, command("t"))
    bench.now_us += 1
    status = only(Update, bench.port(ContainerFailed(container, "spawn", text))).status
    if has_registered_again:
        bench.lose("tcp://10.0.0.1:5050")
        bench.fire("register")
        bench.tell(M1, registered())

    answers = bench.tell(M1, AcknowledgeUpdate(F, status.task_id, status.update_id))

    reports = [answer for answer in answers if isinstance(answer, RecalledTasks)]
    told = [task.history[-1][3] for report in reports for task in report.tasks]
    was_shortened = has_registered_again and len(status.message) > BRIEF_TEXT
    assert told == ([status.message] if was_shortened else [])


def test_a_removed_framework_ends_silently(bench: Bench) -> None:
    before = dict(bench.disk)
    ended, live = start(bench, command("ended")), start(bench, command("live"))
    bench.port(ContainerExited(ended, 0))

    told, *requests = bench.tell(M1, ShutdownFramework(Term(3), F))
    assert recalled(told) == ("ended", "FINISHED")
    assert requests == [KillContainer(live, 3_000)]
    (pong,) = bench.tell(M1, Ping(Term(3)))
    assert isinstance(pong, Pong) and isinstance(told, RecalledTasks) and pong.reports == told.number == 1
    assert updates(bench.tell(M1, run(command("new")))) == [("new", "DROPPED", "FRAMEWORK_REMOVED")]
    pong, told, *requests = bench.port(ContainerExited(live, None, 15, killed=True))
    assert isinstance(pong, Pong) and not pong.leaving
    assert recalled(told) == ("live", "KILLED")
    assert requests == [ForgetContainer(live)]
    assert bench.disk == before | bench.ended()
    assert [(task.task_id, task.state.value) for task in bench.agent.workload.ended] == [
        ("ended", "FINISHED"),
        ("live", "KILLED"),
    ]
    assert bench.agent.workload.frameworks == {}


# -- custom executors -----------------------------------------------------------------------------------------------


def test_an_executor_is_launched_once_and_fed_when_it_registers(bench: Bench) -> None:
    launched = only(LaunchContainer, bench.tell(M1, run(custom("a"), custom("b"))))
    assert launched.executor
    assert launched.env["MESOS_ACTOR_AGENT"] == "tcp://10.0.0.9:5051/agent"
    assert launched.env["MESOS_EXECUTOR_ID"] == "e"
    container = launched.container_id

    messages = bench.tell(EXECUTOR, register_executor(container), f"executor:{container}")

    assert messages == [
        ExecutorRegistered(AgentId("c-S1"), RUNNER, WHO, "10.0.0.9"),
        LaunchTasks((custom("a"), custom("b"))),
    ]
    grown = UpdateContainer(container, CPUS + CPUS + CPUS)
    assert bench.tell(M1, run(custom("c"))) == [grown, LaunchTasks((custom("c"),))]


def test_only_the_executors_own_key_speaks_for_it(bench: Bench) -> None:
    container = only(LaunchContainer, bench.tell(M1, run(custom("a")))).container_id

    refused = bench.tell(EXECUTOR, register_executor(container), "executor:another")

    assert [type(m) for m in refused] == [Refused]
    assert bench.tell(EXECUTOR, news("a", TaskState.FINISHED, "1"), "executor:another") == []


def test_an_unknown_executor_is_shut_down(bench: Bench) -> None:
    assert bench.tell(EXECUTOR, register_executor(ContainerId("x"))) == [ShutdownYourself(0)]


def test_an_executors_update_is_persisted_forwarded_and_acknowledged(bench: Bench) -> None:
    with_executor(bench, custom("a"))

    messages = bench.tell(EXECUTOR, news("a", TaskState.RUNNING, "n1"))

    assert updates(messages) == [("a", "RUNNING", "")]
    status = only(Update, messages).status
    assert status.source == Source.EXECUTOR
    assert status.executor_id == "e"
    assert status.update_id not in ("", "n1")
    assert messages[-1] == ExecutorAcknowledged(TaskId("a"), "n1")
    assert bench.tell(EXECUTOR, news("a", TaskState.RUNNING, "n1")) == [ExecutorAcknowledged(TaskId("a"), "n1")]
    bench.tell(EXECUTOR, news("a", TaskState.FINISHED, "n2"))
    assert bench.tell(EXECUTOR, news("a", TaskState.FAILED, "n3")) == [ExecutorAcknowledged(TaskId("a"), "n3")]


def test_an_executor_that_says_staging_is_shut_down(bench: Bench) -> None:
    with_executor(bench, custom("a"))

    assert bench.tell(EXECUTOR, news("a", TaskState.STAGING, "1")) == [ShutdownYourself(5_000)]


def test_states_that_an_executor_may_not_report_are_ignored(bench: Bench) -> None:
    with_executor(bench, custom("a"))

    assert bench.tell(EXECUTOR, news("a", TaskState.GONE, "1")) == [ExecutorAcknowledged(TaskId("a"), "1")]
    assert bench.tell(EXECUTOR, news("a", TaskState.RUNNING, "")) == []


def test_an_executor_that_does_not_register_is_killed_and_its_tasks_failed(bench: Bench) -> None:
    bench.tell(M1, registered(ping_timeout_ms=DAY_MS))
    container = only(LaunchContainer, bench.tell(M1, run(custom("a")))).container_id

    assert bench.fire(f"executor:{container}") == [KillContainer(container, 0)]
    assert updates(bench.tell(M1, run(custom("late")))) == [("late", "DROPPED", "EXECUTOR_TERMINATED")]
    messages = bench.port(ContainerExited(container, None, 9, killed=True))

    assert updates(messages) == [("a", "FAILED", "EXECUTOR_REGISTRATION_TIMEOUT")]


def test_the_time_to_register_begins_after_the_pull_of_an_image(bench: Bench) -> None:
    info = replace(RUNNER, command=Command(("run",), container=ContainerSpec("large")))
    container = only(LaunchContainer, bench.tell(M1, run(custom("a", executor=info)))).container_id
    assert bench.timers[f"executor:{container}"] > bench.now_us + 600_000_000

    bench.port(ContainerStarted(container, 7))

    assert bench.timers[f"executor:{container}"] == bench.now_us + 60_000_000


def test_the_time_limit_of_an_executors_task_begins_after_the_pull(bench: Bench) -> None:
    info = replace(RUNNER, command=Command(("run",), container=ContainerSpec("large")))
    task = replace(custom("a", executor=info), max_completion_ms=1_234)
    container = only(LaunchContainer, bench.tell(M1, run(task))).container_id
    assert bench.now_us + 1_234_000 not in bench.timers.values()

    bench.port(ContainerStarted(container, 7))

    assert bench.now_us + 1_234_000 in bench.timers.values()


def test_an_executors_end_ends_its_tasks(bench: Bench) -> None:
    container = with_executor(bench, custom("a"), custom("b"))
    bench.tell(EXECUTOR, news("a", TaskState.FINISHED, "1"))

    read = only(ReadFile, bench.port(ContainerExited(container, 1)))
    assert bench.port(ContainerExited(container, 1)) == []
    messages = bench.port(FileData(read.operation_id, 0, 0, b"Traceback\nKeyError: \x1b7\n"))

    assert only(Update, messages).status.message.endswith("status 1. Its stderr ends with: KeyError: 7")
    assert updates(messages) == [("b", "FAILED", "EXECUTOR_TERMINATED")]
    lost = ExecutorLost(AgentId("c-S1"), ExecutorId("e"), 1, None, F, container)
    assert messages[-2:] == [ForgetContainer(container), lost]
    assert "executor/c-0000/e" not in bench.disk


def test_a_task_that_never_reached_its_executor_is_delivered_when_that_comes_back(bench: Bench) -> None:
    container = with_executor(bench, custom("a"), custom("b"))
    bench.lose("peer:e1")
    assert [type(m) for m in bench.tell(M1, run(custom("c")))] == [UpdateContainer]

    back = register_executor(container, unacknowledged_tasks=(TaskId("a"), TaskId("b")))
    messages = bench.tell(Address("peer:e2/executor"), back, f"executor:{container}")

    assert only(LaunchTasks, messages).tasks == (custom("c"),)


def test_killing_an_executors_task(bench: Bench) -> None:
    container = with_executor(bench, custom("a"))
    assert bench.tell(M1, kill("a", 10)) == [KillExecutorTask(TaskId("a"), 10)]

    bench.lose("peer:e1")
    assert bench.tell(M1, kill("a", 5)) == []
    messages = bench.tell(EXECUTOR, register_executor(container, unacknowledged_tasks=(TaskId("a"),)))
    assert messages[-1] == KillExecutorTask(TaskId("a"), 5)


def test_killing_the_last_queued_task_ends_the_executor(bench: Bench) -> None:
    container = only(LaunchContainer, bench.tell(M1, run(custom("a"), custom("b")))).container_id

    assert updates(bench.tell(M1, kill("a"))) == [("a", "KILLED", "TASK_KILLED_DURING_LAUNCH")]
    messages = bench.tell(M1, kill("b"))
    assert messages[-1] == KillContainer(container, 0)


def test_an_executor_is_shut_down_in_its_grace_then_killed(bench: Bench) -> None:
    container = with_executor(bench, custom("a"))

    assert bench.tell(M1, ShutdownExecutor(Term(3), F, ExecutorId("e"))) == [ShutdownYourself(5_000)]
    assert bench.fire(f"shutdown:{container}") == [KillContainer(container, 0)]


@pytest.mark.parametrize("told", [TaskState.KILLED, TaskState.FINISHED])
def test_an_executors_task_that_runs_too_long_is_killed_and_has_failed(bench: Bench, told: TaskState) -> None:
    with_executor(bench, custom("a", max_completion_ms=50))
    name = next(n for n in bench.timers if n.startswith("completion:"))

    assert bench.fire(name) == [KillExecutorTask(TaskId("a"), 3_000)]
    messages = bench.tell(EXECUTOR, news("a", told, "1"))
    assert updates(messages) == [("a", "FAILED", "MAX_COMPLETION_TIME_REACHED")]


def test_opaque_bytes_travel_both_ways(bench: Bench) -> None:
    with_executor(bench, custom("a"))
    there = ToExecutor(F, AgentId("c-S1"), ExecutorId("e"), b"x")

    assert bench.tell(M1, there) == [there]
    back = FromExecutor(F, AgentId("forged"), ExecutorId("e"), b"y")
    assert bench.tell(EXECUTOR, back) == [FromExecutor(F, AgentId("c-S1"), ExecutorId("e"), b"y")]
    assert bench.tell(Address("peer:x/executor"), back) == []


def test_a_framework_speaks_to_its_own_executors_without_the_master(bench: Bench) -> None:
    request = RunTasks(Term(3), F, FrameworkInfo("fw", principal=Principal("ann")), Role("*"), (custom("a"),))
    container = only(LaunchContainer, bench.tell(M1, request)).container_id
    bench.tell(EXECUTOR, register_executor(container), f"executor:{container}")
    there = ToExecutor(F, AgentId("c-S1"), ExecutorId("e"), b"x")
    scheduler = Address("peer:ann/framework")

    assert bench.tell(scheduler, there, "ann") == [there]
    for other in ("mallory", f"executor:{container}"):
        assert bench.tell(scheduler, there, other) == []


def test_executors_and_queues_are_bounded() -> None:
    bench = Bench(msgspec.structs.replace(SETTINGS, max_executors=1, max_queued_tasks=1))
    bench.tell(M1, registered())
    other = msgspec.structs.replace(RUNNER, executor_id=ExecutorId("o"))

    messages = bench.tell(M1, run(custom("a"), custom("b"), custom("c", executor=other)))

    assert updates(messages) == [("b", "DROPPED", "AGENT_FULL"), ("c", "DROPPED", "AGENT_FULL")]


def test_a_master_that_is_away_hears_later_how_a_removed_frameworks_task_ended(bench: Bench) -> None:
    """It has registered before, so the master does not ask it for what ended."""
    live = start(bench, command("live"))
    bench.tell(M1, ShutdownFramework(Term(3), F))
    bench.lose(node_of(M1))

    assert bench.port(ContainerExited(live, None, 15, killed=True)) == [ForgetContainer(live)]
    bench.fire("register")
    assert [recalled(message) for message in bench.tell(M1, registered())] == [("live", "KILLED")]


def test_a_removed_framework_takes_its_executors_along(bench: Bench) -> None:
    before = dict(bench.disk)
    container = with_executor(bench, custom("a"))

    assert bench.tell(M1, ShutdownFramework(Term(3), F)) == [ShutdownYourself(5_000)]
    told, *answers = bench.tell(EXECUTOR, news("a", TaskState.KILLED, "1"))
    assert recalled(told) == ("a", "KILLED")
    assert answers == [ExecutorAcknowledged(TaskId("a"), "1")]
    assert bench.port(ContainerExited(container, 0)) == [ForgetContainer(container), Pong(AgentId("c-S1"), reports=1)]
    assert bench.disk == before | bench.ended()


# -- recovery -------------------------------------------------------------------------------------------------------


def test_a_restarted_agent_asks_for_its_containers_before_it_registers(bench: Bench) -> None:
    container = start(bench, command("t"))

    again = bench.restart()

    question = RecoverContainers((container,), sandboxes=(KnownSandbox(container, F, resources=CPUS),))
    assert [m for _, m in again.ctx.sent()] == [question]
    assert again.fire("recover") == [question]
    messages = again.port(ContainersRecovered((RecoveredContainer(container, True),)))
    report = only(RegisterAgent, messages)
    assert report.agent_id == "c-S1"
    assert report.cluster_id == "c"
    assert [(t.task_id, t.state.value) for t in report.tasks] == [("t", "RUNNING")]
    assert again.port(ContainersRecovered(())) == []


def test_an_agent_that_is_not_told_what_runs_takes_part_and_launches_nothing(bench: Bench) -> None:
    containers = [start(bench, command(name)) for name in ("lives", "ends")]
    again = bench.restart()
    assert [type(message) for message in again.fire("recover")] == [RecoverContainers]
    assert again.tell(M1, registered()) == []

    told = only(RegisterAgent, again.fire("recover"))
    assert [(task.task_id, task.state.value) for task in told.tasks] == [("lives", "RUNNING"), ("ends", "RUNNING")]
    assert [(one.kind, one.blocks_launches) for one in told.conditions] == [("recovery", True)]
    again.tell(M1, registered(ping_timeout_ms=DAY_MS))
    assert updates(again.tell(M1, run(command("late")))) == [("late", "DROPPED", "CONTAINER_LAUNCH_FAILED")]
    for _ in range(100):
        again.fire("recover")
    assert not again.stopped()

    fates = (RecoveredContainer(containers[0], True), RecoveredContainer(containers[1], False, 0, 3))
    messages = again.port(ContainersRecovered(fates))
    assert updates(messages) == [("ends", "FAILED", "COMMAND_FAILED")]
    assert only(Pong, messages).conditions == ()
    assert only(LaunchContainer, again.tell(M1, run(command("next"))))


@pytest.mark.parametrize(
    ("seen", "fate", "expected"),
    [
        (True, RecoveredContainer(ContainerId(""), True), []),
        (False, RecoveredContainer(ContainerId(""), True), [("t", "RUNNING", "")]),
        (True, RecoveredContainer(ContainerId(""), False, 0, 3), [("t", "FAILED", "COMMAND_FAILED")]),
        (False, RecoveredContainer(ContainerId(""), False, 0, 0), [("t", "FINISHED", "")]),
        (False, None, [("t", "DROPPED", "AGENT_RESTARTED")]),
        (True, None, [("t", "FAILED", "EXIT_STATUS_UNKNOWN")]),
    ],
)
def test_a_tasks_end_during_an_agent_restart_is_reported(
    bench: Bench, seen: bool, fate: RecoveredContainer | None, expected: list[tuple[str, str, str]]
) -> None:
    container = launch(bench, command("t"))
    if seen:
        acknowledge_all(bench, bench.port(ContainerStarted(container, 7)))
        bench.fire("acknowledgements")
    again = bench.restart()

    fates = () if fate is None else (msgspec.structs.replace(fate, container_id=container),)
    again.port(ContainersRecovered(fates))

    assert updates(again.tell(M1, registered())) == expected


@pytest.mark.parametrize(("asked_ms", "grace_ms"), [(-1, 3_000), (60_000, 60_000)])
def test_a_kill_under_way_goes_on_after_a_restart(bench: Bench, asked_ms: int, grace_ms: int) -> None:
    container = start(bench, command("t"))
    bench.tell(M1, kill("t", asked_ms))

    again = bench.restart()

    messages = again.port(ContainersRecovered((RecoveredContainer(container, True),)))
    assert KillContainer(container, grace_ms) in messages


def test_an_executors_shutdown_goes_on_after_a_restart(bench: Bench) -> None:
    container = with_executor(bench, custom("a"))
    request = only(ShutdownYourself, bench.tell(M1, ShutdownExecutor(Term(3), F, ExecutorId("e"))))
    again = bench.restart()
    again.port(ContainersRecovered((RecoveredContainer(container, True),)))

    assert again.tell(EXECUTOR, register_executor(container), f"executor:{container}")[-1] == request
    assert f"shutdown:{container}" in again.timers


def test_an_executor_that_claims_another_container_is_cut_off(bench: Bench) -> None:
    container = with_executor(bench, custom("a"))
    own = f"executor:{container}"

    assert KillContainer(container, 0) in bench.tell(EXECUTOR, register_executor(ContainerId("other")), own)
    assert bench.tell(EXECUTOR, news("a", TaskState.FINISHED, "1"), own) == []


def test_a_time_limit_counts_on_over_a_restart(bench: Bench) -> None:
    container = start(bench, command("t", max_completion_ms=5_000))
    again = bench.restart()
    again.now_us += 4_000_000

    again.port(ContainersRecovered((RecoveredContainer(container, True),)))

    assert again.timers[f"completion:{container}"] == again.now_us + 1_000_000


def test_an_ended_task_is_forgotten_by_the_containerizer_after_a_restart(bench: Bench) -> None:
    container = start(bench, command("t"))
    bench.port(ContainerExited(container, 0))

    again = bench.restart()

    assert [m for _, m in again.ctx.sent()] == [ForgetContainer(container), RecoverContainers(())]


def test_executors_that_do_not_come_back_are_killed_and_their_tasks_gone(bench: Bench) -> None:
    container = with_executor(bench, custom("a"))
    bench.tell(EXECUTOR, news("a", TaskState.RUNNING, "1"))
    again = bench.restart()
    again.port(ContainersRecovered((RecoveredContainer(container, True),)))
    again.tell(M1, registered())

    assert again.fire(f"executor:{container}") == [KillContainer(container, 0)]
    messages = again.port(ContainerExited(container, None, 9, killed=True))
    assert updates(messages) == [("a", "GONE", "EXECUTOR_REREGISTRATION_TIMEOUT")]


def test_an_executor_comes_back_with_what_the_agent_missed(bench: Bench) -> None:
    container = with_executor(bench, custom("a"), custom("b"))
    again = bench.restart()
    again.port(ContainersRecovered((RecoveredContainer(container, True),)))
    again.tell(M1, registered())
    missed = Status(TaskId("a"), TaskState.FINISHED, Source.EXECUTOR, update_id=UpdateId("9"))

    back = register_executor(container, unacknowledged_tasks=(TaskId("a"),), unacknowledged_updates=(missed,))
    messages = again.tell(EXECUTOR, back, f"executor:{container}")

    assert updates(messages) == [("a", "FINISHED", "")]
    assert only(LaunchTasks, messages).tasks == (custom("b"),)
    assert f"executor:{container}" not in again.timers


@pytest.mark.parametrize(("ended", "reason"), [(True, "EXECUTOR_TERMINATED"), (False, "AGENT_RESTARTED")])
def test_an_executor_that_is_gone_after_a_restart(bench: Bench, ended: bool, reason: str) -> None:
    container = only(LaunchContainer, bench.tell(M1, run(custom("a")))).container_id
    again = bench.restart()

    again.port(ContainersRecovered((RecoveredContainer(container, False, 0, 1),) if ended else ()))
    if ended:
        again.fire(f"executor-stderr:{container}")  # the disk does not answer

    messages = again.tell(M1, registered())
    assert [(t, r) for t, _, r in updates(messages)] == [("a", reason)]
    assert "executor/c-0000/e" not in again.disk


@pytest.mark.parametrize(("boot_id", "state"), [("first", "DROPPED"), ("second", "FAILED")])
def test_a_task_of_a_forgotten_executor_may_have_started_if_the_host_has_rebooted(boot_id: str, state: str) -> None:
    bench = Bench(msgspec.structs.replace(SETTINGS, boot_id="first"))
    bench.tell(M1, registered())
    bench.tell(M1, run(custom("a")))
    again = Bench(msgspec.structs.replace(SETTINGS, boot_id=boot_id), bench.disk)

    again.port(ContainersRecovered(()))

    assert [told for _, told, _ in updates(again.tell(M1, registered()))] == [state]


def test_records_that_do_not_belong_together_are_reported_not_fatal() -> None:
    stray = TaskRecord(F, Role("*"), command("t"), ContainerId("r"), ContainerId("r"))

    bench = Bench(disk={"identity": AgentIdentityRecord("r"), "task/c-0000/t": stray})

    assert bench.logged() == ["record_without_framework"]


# -- clients --------------------------------------------------------------------------------------------------------


def test_a_file_is_read_for_whoever_asks_and_bounded(bench: Bench) -> None:
    asker = Address("peer:cli/client")
    question = ReadFile(ContainerId("c"), F, "stdout", 0, 1 << 30, OperationId("mine"))

    asked = only(ReadFile, bench.tell(asker, question))
    assert asked.length_bytes == 256 * 1024
    bench.port(FileData(asked.operation_id, 0, 2, b"hi"))

    assert bench.ctx.sent() == [(asker, FileData(OperationId("mine"), 0, 2, b"hi"))]
    assert bench.port(FileData(asked.operation_id, 0, 2, b"hi")) == []


def test_an_executor_reads_its_own_sandbox_only(bench: Bench) -> None:
    question = ReadFile(ContainerId("c"), F, "stdout", 0, 1)

    assert [type(m) for m in bench.tell(EXECUTOR, question, "executor:other")] == [Refused]
    assert [type(m) for m in bench.tell(EXECUTOR, question, "executor:c")] == [ReadFile]

    shared = ReadFile(ContainerId("c"), F, "", 0, 1, whole_files=(SandboxPath(ContainerId("other"), "stdout"),))
    assert [type(m) for m in bench.tell(EXECUTOR, shared, "executor:c")] == [Refused]


@pytest.mark.parametrize(
    ("principal", "container", "path", "reason"),
    [
        ("owner", "", "stdin", ""),
        ("cluster", "", "stdin", ""),
        ("somebody", "", "stdin", "unauthorized"),
        ("executor:x", "", "stdin", "unauthorized"),
        ("owner", "another", "stdin", "unknown-container"),
        ("owner", "", "stdout", "invalid"),
    ],
)
def test_only_its_frameworks_principal_writes_to_a_commands_input(
    bench: Bench, principal: str, container: str, path: str, reason: str
) -> None:
    request = run(command("t"))
    request = replace(request, framework=replace(request.framework, principal=Principal("owner")))
    launched = only(LaunchContainer, bench.tell(M1, request)).container_id
    message = WriteFile(ContainerId(container or launched), F, path, 0, b"x", operation_id=OperationId("mine"))

    answers = bench.tell(Address("peer:cli/framework"), message, principal)

    if reason:
        assert only(Refused, answers).reason == reason
    else:
        asked = only(WriteFile, answers)
        assert asked.data == b"x"
        assert asked.container_id == launched
        bench.port(FileData(asked.operation_id, 1, 1))
        assert bench.ctx.sent() == [(Address("peer:cli/framework"), FileData(OperationId("mine"), 1, 1))]


def test_questions_are_bounded_and_forgotten_after_their_deadline(bench: Bench) -> None:
    question = ReadFile(ContainerId("c"), F, "stdout", 0, 1)
    for _ in range(1_000):
        bench.tell(M1, question)

    assert only(Refused, bench.tell(M1, question)).reason == "full"
    bench.now_us += 11_000_000
    only(ReadFile, bench.tell(M1, question))


def test_use_is_measured_for_a_question_and_then_remembered_for_a_moment(bench: Bench) -> None:
    container = start(bench, command("t", name="job"))
    question = Query(OperationId("q"), "usage")

    asked = only(MeasureContainers, bench.tell(M1, question))
    usage = Usage(container, 2, 30, 4_096, 5)
    answer = only(QueryResult, bench.port(ContainerUsage((usage,), asked.operation_id)))

    row = msgspec.json.decode(answer.rows[0])
    assert row["task_id"] == "t"
    assert row["name"] == "job"
    assert row["rss_bytes"] == 4_096
    assert row["cpu_time_ms"] == 30
    assert bench.tell(M1, question) == [answer]
    bench.now_us += 2_000_000
    only(MeasureContainers, bench.tell(M1, question))


def test_completed_tasks_are_listed_in_pages(bench: Bench) -> None:
    for name in ("a", "b", "c"):
        container = launch(bench, command(name))
        acknowledge_all(bench, bench.port(ContainerExited(container, 0)))

    first = only(QueryResult, bench.tell(M1, Query(OperationId(""), "completed", limit=2)))
    rest = only(QueryResult, bench.tell(M1, Query(OperationId(""), "completed", after=first.next)))
    found = only(QueryResult, bench.tell(M1, Query(OperationId(""), "completed", {"task_id": "b"})))

    assert [msgspec.json.decode(row)["task_id"] for row in first.rows + rest.rows] == ["a", "b", "c"]
    assert rest.next == ""
    assert len(found.rows) == 1


@pytest.mark.parametrize(
    ("query", "reason"),
    [(Query(OperationId(""), "secrets"), "invalid"), (Query(OperationId(""), "completed", {"x": "y"}), "invalid")],
)
def test_invalid_queries_are_refused(bench: Bench, query: Query, reason: str) -> None:
    acknowledge_all(bench, bench.port(ContainerExited(launch(bench, command("a")), 0)))

    assert only(Refused, bench.tell(M1, query)).reason == reason


def test_garbage_collection_spares_running_tasks(bench: Bench) -> None:
    container = start(bench, command("t"))

    assert bench.fire("gc") == [CollectGarbage(7 * 24 * 3600 * 1000, (container,))]
    assert "gc" in bench.timers
