"""The table of exit statuses in docs/reference/cli.md, walked through with a real cluster."""

import signal
from pathlib import Path

from mesos_actor.apps.cli.exit_status import Exit
from tests.cluster.real_cluster import Cluster, gate, until


def test_the_table_of_exit_statuses_holds(shared: Cluster, tmp_path: Path) -> None:
    running = shared.batch("runs", shell=gate(tmp_path / "go"), group="runs")
    failed = shared.batch("fails", shell="exit 3", group="fails")
    away = ("--masters", "127.0.0.1:1", "--timeout", "0.5")
    saves_its_state = 'trap "exit 0" TERM; sleep 600 & wait'
    small = ("run", "--cpus", "0.1", "--mem", "16")
    cases: list[tuple[int, tuple[str, ...]]] = [
        (Exit.DONE, ("status",)),
        (Exit.DONE, (*small, "--", "true")),
        (3, (*small, "--shell", "--", "exit 3")),
        (Exit.FAILED, ("wait", failed)),
        (Exit.FAILED, ("kill", "no-such-task")),
        (Exit.WRONG_USE, ("tasks", "--state", "asleep")),
        (Exit.WRONG_USE, ("run",)),
        (Exit.AWAY, ("tasks", *away)),
        (Exit.AWAY, ("run", *away, "--", "true")),
        (Exit.OUTPUT_LOST, (*small, "--stdout", shared.write_file("a-file", "") + "/out", "--", "echo", "lost")),
        (Exit.NOT_YET, ("wait", "--for", "0.1", running)),
        (Exit.OUT_OF_TIME, (*small, "--time-limit", "300ms", "--shell", "--", saves_its_state)),
        (Exit.NO_STATUS, (*small, "--", "/no/such/program")),
        (Exit.NOT_EXECUTABLE, ("exec", running, "--", "/etc/passwd")),
        (Exit.NO_PROGRAM, ("exec", running, "--", "/no/such/program")),
        (Exit.SIGNAL + signal.SIGKILL, (*small, "--shell", "--", "kill -KILL $$")),
    ]

    until(lambda: shared.cli("exec", running, "--", "true").status == Exit.DONE, "the task runs")
    ended = [(shared.cli(*arguments), status, arguments) for status, arguments in cases]
    (tmp_path / "go").touch()

    assert [(arguments, one.status) for one, _, arguments in ended] == [
        (arguments, status) for status, arguments in cases
    ]
    of_others = {Exit.SIGNAL, Exit.INTERRUPTED, Exit.NO_CONNECTION}  # the last is the status of the ssh program
    assert {status for status, _ in cases} >= set(Exit) - of_others


def test_status_exits_with_3_at_a_critical_problem_unless_it_watches(bare: Cluster) -> None:
    bare.start_master()
    until(lambda: bare.cli("status").status == Exit.CRITICAL, "the lack of hosts is critical")
    assert bare.cli("status", "--json").status == Exit.CRITICAL
    watching = bare.spawn_cli("status", "--watch")
    until(lambda: "CRITICAL" in watching.out(), "the problem is shown")

    bare.start_agent("h1")

    until(lambda: "No problems" in watching.out(), "the watch goes on")
    assert bare.cli("status").status == Exit.DONE
