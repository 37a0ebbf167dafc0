"""The pytest plugin, in pytest runs of their own."""

import json
import subprocess
import sys

import pytest

import mesos_actor.testing  # noqa: F401 once for all: the runs in here put sys.modules back when they end

pytest_plugins = ["pytester"]

MINE = '''
import pytest
from mesos_actor import Framework, Resources, TaskState, command_task
from mesos_actor.testing import Chances


class Mine(Framework):
    """Runs jobs, and forgets those whose agent is lost."""

    def __init__(self, jobs):
        self.todo = [f"job-{n}" for n in range(jobs)]
        self.left = jobs

    @property
    def done(self):
        return self.left == 0

    def on_offers(self, offers):
        for offer in offers:
            tasks, free = [], offer.resources
            while self.todo and (share := free.take(Resources.of(cpus=1, mem=32))) is not None:
                free -= share
                tasks.append(command_task(self.todo.pop(), ["sleep", "1"], share))
            self.accept(offer, tasks, refuse_s=1)

    def on_update(self, status):
        self.left -= status.state is TaskState.FINISHED
'''

TESTS = (
    MINE
    + """

def test_ends(sim):
    fw = sim.spawn(Mine(jobs=20))
    sim.faults.drop("master-0", fw, nth=40)
    sim.faults.crash("agent-1", at_s=40, restart_after_s=30)
    sim.until(lambda: fw.done, within_s=300)


@pytest.mark.sim(masters=1, chances=Chances(drop=0, double=0, delay=0.3, disk_death=0))
def test_survives_power_cuts(sim):
    fw = sim.spawn(Mine(jobs=20))
    sim.faults.crash("agent-1", at_s=1.5, machine=True)
    sim.until(lambda: fw.done, within_s=40)
"""
)


@pytest.mark.slow
def test_seeds_and_the_fixture(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(TESTS)

    pytester.runpytest("-k", "ends", "--sim-runs", "2", "--sim-seed", "7").assert_outcomes(passed=2)


@pytest.mark.slow
def test_a_failure_is_told_shrunk_written_down_and_replayed(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_mine=TESTS)

    result = pytester.runpytest("-k", "power")

    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        ["*Captured simulation call*", "1 of * faults was needed:", "  agent1 loses power at 1.5 s and never returns"]
    )
    (path,) = (pytester.path / ".sim-failures").glob("*.json")
    report = result.stdout.str().partition("Captured simulation call")[2].partition("\n==")[0].splitlines()[1:]
    assert "last heard of job-" in report[1] and "UNREACHABLE" in report[1] and "launched nothing after" in report[1]
    assert len(report) <= 24 < len(path.with_suffix(".txt").read_text().splitlines())
    replay = json.loads(path.read_text())
    assert [fault["fault"] for fault in replay["faults"]] == ["crash"]
    assert replay["test"] == "test_mine.py::test_survives_power_cuts"
    again = pytester.runpytest("--sim-replay", str(path), "--sim-trace")
    again.assert_outcomes(failed=1, deselected=1)
    again.stdout.fnmatch_lines(["the last * events:"])
    picture = pytester.path / "story.svg"
    command = [sys.executable, "-m", "mesos_actor", "replay", str(path), "--mermaid", "--svg", str(picture)]
    shown = subprocess.run(command, capture_output=True, text=True, check=False)
    assert shown.returncode == 1 and "sequenceDiagram" in shown.stdout, shown
    assert picture.read_text().startswith("<svg")
    refused = subprocess.run([*command[:5], "--diff", "calm"], capture_output=True, text=True, check=False)
    assert refused.returncode == 2 and "which pytest plays" in refused.stderr


@pytest.mark.thorough
@pytest.mark.slow
def test_one_of_several_runs_is_played_again_by_the_command_that_is_told(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(TESTS)
    told = pytester.runpytest("-k", "power", "--sim-runs", "2").stdout.str()
    (command, *_) = [line.removeprefix("again: pytest ") for line in told.splitlines() if line.startswith("again: ")]
    test, option, file = command.split()

    assert test.endswith(("[seed1]'", "[seed0]'"))
    pytester.runpytest(test.strip("'"), option, file).assert_outcomes(failed=1)


@pytest.mark.slow
def test_faults_for_hosts_that_never_were_are_no_test(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        def test_nothing(sim):
            sim.faults.crash("agent-9", at_s=1)
            sim.run(2)

        def test_something(sim):
            sim.faults.crash("agent-3", at_s=1)
            sim.add_agent()
            sim.run(2)
        """
    )
    result = pytester.runpytest()

    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(["*ConfigError: * cannot strike: there is no host agent9; there are agent0, *"])


@pytest.mark.slow
def test_under_hypothesis_the_smallest_example_is_told(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        test_drawn="""
from hypothesis import given, settings
from mesos_actor.testing import SIM_SETTINGS, cluster, fault_plans, workloads


@settings(SIM_SETTINGS, max_examples=50, database=None, derandomize=True)
@given(plan=fault_plans(masters=1, kinds=("crash", "delay")), work=workloads(max_steps=1))
def test_nothing_ever_crashes(plan, work):
    sim = cluster(plan=plan)
    sim.play(work)
    sim.run(35)
    assert not any(event.kind == "crash" for event in sim.world.history())
"""
    )

    result = pytester.runpytest()

    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*Captured simulation call*", "1 *fault* was needed:", "again: pytest *"])
    (path,) = (pytester.path / ".sim-failures").glob("*.json")
    pytester.runpytest("--sim-replay", str(path)).assert_outcomes(failed=1)


@pytest.mark.slow
def test_a_story_that_cannot_be_told_ends_nothing_else(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pytest
        from mesos_actor.testing import Chances

        @pytest.mark.sim(chances=Chances(delay=0.5))
        @pytest.mark.parametrize("other", [pytest.skip, pytest.fail])
        def test_is_another_without_faults(sim, other):
            sim.run(1)
            if not sim.world.plan.met:
                other("nothing went wrong")
            raise ValueError("it broke")

        @pytest.mark.sim(chances=Chances(delay=0.5))
        def test_fails_by_word(sim):
            print("printed while it is made smaller")
            sim.run(1)
            pytest.fail("said so")

        def test_after():
            pass
        """
    )

    result = pytester.runpytest("--sim-svg", str(pytester.path / "no" / "where.svg"))

    result.assert_outcomes(failed=3, passed=1)
    text = result.stdout.str()
    assert text.count("Captured simulation call") == 3
    assert text.count("could not be told: FileNotFoundError") == 3
    result.stdout.fnmatch_lines(["*Captured simulation call*", "*said so*", "No fault was needed.", "again: pytest *"])
    assert not any(line.startswith("printed while") for line in text.partition("FAILURES")[0].splitlines())


@pytest.mark.thorough
@pytest.mark.slow
def test_a_state_machine_that_fails_is_told_too_and_its_steps_are_the_way_back(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        test_machine="""
from hypothesis import settings
from hypothesis.stateful import rule
from mesos_actor.testing import SIM_SETTINGS, ClusterMachine


class Machine(ClusterMachine):
    MASTERS, AGENTS = 1, 1

    @rule()
    def work(self):
        self.submit(1, 100)

    def teardown(self):
        super().teardown()
        assert not hasattr(self, "sim") or not self.sim.frameworks


TestMachine = Machine.TestCase
TestMachine.settings = settings(
    SIM_SETTINGS, max_examples=100, stateful_step_count=3, database=None, derandomize=True
)
"""
    )

    result = pytester.runpytest()

    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        ["*state.work(*", "An assertion of the test has failed: *", "No fault was needed.", "again: paste the steps *"]
    )
    (file,) = (pytester.path / ".sim-failures").glob("*.json")
    pytester.runpytest("--sim-replay", str(file)).stderr.fnmatch_lines(
        ["*holds no steps*run: pytest 'test_machine.py*"]
    )


@pytest.mark.thorough
@pytest.mark.cluster
@pytest.mark.slow
def test_a_real_cluster_that_fails_a_test_has_last_words(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        def test_real(cluster):
            cluster.agents[1].crash()
            cluster.until(lambda: False, within_s=0.1)

        def test_without_a_master(cluster):
            cluster.master.crash()
            assert False
        """
    )

    result = pytester.runpytest()

    result.assert_outcomes(failed=2)
    result.stdout.fnmatch_lines(["The tasks cannot be listed without master.", "*", "master, which has ended: *"])
    result.stdout.fnmatch_lines(
        [
            *("*Captured cluster call*", "mesos-actor tasks", "*", "master, which runs: */cluster/master.log"),
            *("*", "agent0, which runs: */cluster/agent0.log", "*", "agent1, which has ended: */cluster/agent1.log"),
        ]
    )


@pytest.mark.parametrize(
    ("options", "told"),
    [
        (("--sim-runs", "0"), "at least 1"),
        (("--sim-replay", "nowhere.json"), "cannot be read"),
    ],
)
def test_bad_options_are_refused(pytester: pytest.Pytester, options: tuple[str, ...], told: str) -> None:
    pytester.makepyfile("def test_it(): pass")

    result = pytester.runpytest(*options)

    assert result.ret == pytest.ExitCode.USAGE_ERROR
    assert told in result.stderr.str()


@pytest.mark.slow
def test_the_plugin_costs_nothing_unless_a_test_uses_it(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
import sys

def test_it():
    loaded = [name for name in sys.modules if name.startswith(("mesos_actor.", "zmq", "msgspec", "hypothesis."))]
    package = "mesos_actor.simulation.pytest_plugin"
    ours = {"mesos_actor._version", "mesos_actor.simulation", package, f"{package}.plugin"}
    assert {name for name in loaded if name.startswith("mesos_actor.")} <= ours
"""
    )
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:hypothesispytest", "-p", "no:cacheprovider"]

    ended = subprocess.run(command, cwd=pytester.path, capture_output=True, text=True, check=False)

    assert ended.returncode == 0, ended.stdout


@pytest.mark.slow
def test_pytest_rewrites_the_tests_and_not_our_modules(pytester: pytest.Pytester) -> None:
    pytester.makeconftest("import mesos_actor.testing")
    pytester.makepyfile(
        """
        import sys

        def test_it(sim):
            rewritten = [name for name, module in list(sys.modules.items()) if "@pytest_ar" in dir(module)]
            assert __name__ in rewritten
            loaded_first = {"mesos_actor._version", "mesos_actor.simulation", "mesos_actor.simulation.pytest_plugin"}
            assert {name for name in rewritten if name.startswith("mesos_actor")} <= loaded_first
        """
    )

    # `-p` marks the package for rewriting, as the list of files of an installed wheel does.
    pytester.runpytest_subprocess("--disable-plugin-autoload", "-p", "mesos_actor").assert_outcomes(passed=1)


@pytest.mark.slow
def test_on_windows_other_tests_pass_and_every_use_points_to_wsl(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import mesos_actor

        def test_sim(sim): pass
        def test_cluster(cluster): pass
        def test_class(): mesos_actor.ClusterExecutor
        def test_module(): import mesos_actor.testing
        def test_unrelated(): assert mesos_actor.__version__
        """
    )
    windows = "import pytest, sys; sys.modules.update(dict.fromkeys(['posix', 'fcntl', 'pwd', 'grp', 'resource']))"
    options = ["--disable-plugin-autoload", "-p", "mesos_actor"]

    tests = pytester.runpython_c(f"{windows}; pytest.main({options})")
    command = pytester.runpython_c(f"{windows}; sys.argv[0] = 'mesos-actor.exe'; import mesos_actor.apps.cli")

    tests.assert_outcomes(passed=1, failed=2, errors=2)
    tests.stdout.fnmatch_lines(["E *ImportError: *use it in WSL*"] * 4)
    assert command.ret == 1
    assert command.errlines[0].startswith("Windows cannot run mesos-actor")


@pytest.mark.cluster
@pytest.mark.slow
@pytest.mark.parametrize(
    "task",
    ['command_task("t", LINE, share)', 'executor_task("t", ExecutorInfo("e", Command(("sh", "-c", LINE))), share)'],
    ids=["command", "executor"],
)
def test_a_real_clusters_report_begins_with_the_failed_tasks_lines(pytester: pytest.Pytester, task: str) -> None:
    pytester.makepyfile(
        f"""
        from mesos_actor import Command, ExecutorInfo, Framework, Resources, TaskState, command_task, executor_task

        LINE = "echo the cause >&2; echo giving up >&2; exit 1"

        class Mine(Framework):
            def on_offers(self, offers):
                if not self.tasks:
                    share = offers[0].resources.take(Resources.of(cpus=1, mem=32))
                    self.accept(offers[0], [{task}])

            def on_update(self, status):
                if status.state is TaskState.FAILED:
                    self.stop()

        def test_real(cluster):
            mine = cluster.spawn(Mine)
            cluster.until(lambda: mine.ended)
            assert False
        """
    )

    result = pytester.runpytest_subprocess()

    cause = ["*Captured cluster call*", "The task t has failed on agent?: *status 1*", "the cause", "giving up"]
    result.stdout.fnmatch_lines(cause, consecutive=True)
    result.stdout.fnmatch_lines([*cause, "master, which runs: *"])


def test_the_plugin_is_an_entry_point() -> None:
    from importlib.metadata import entry_points

    found = [point.value for point in entry_points(group="pytest11") if point.name == "mesos_actor"]

    assert found == ["mesos_actor.simulation.pytest_plugin.plugin"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fixture", "verdict"),
    [("", "No fault was needed."), ("tmp_path", "1 fault occurred; the failure may need fewer:")],
)
def test_no_fault_is_called_needed_untried(pytester: pytest.Pytester, fixture: str, verdict: str) -> None:
    pytester.makepyfile(
        f"""
        from mesos_actor.testing import Plan, cluster, faults

        def test_fails_anyway({fixture}):
            cluster(plan=Plan.of([faults.Clock("agent0", 1_000_000, 5)])).until(lambda: False, within_s=2)
        """
    )

    pytester.runpytest().stdout.fnmatch_lines([verdict])


@pytest.mark.slow
def test_the_report_shows_no_update_that_the_driver_has_dropped(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        from mesos_actor import Framework, is_lost

        class Asks(Framework):
            def on_registered(self, framework_id):
                self.reconcile(["never"])
                self.reconcile(["never"])

        def test_fails(sim):
            host = sim.spawn(Asks)
            sim.run(5)
            if is_lost(host.statuses[0].state):
                raise ValueError("lost")
        """
    )

    text = pytester.runpytest().stdout.str()

    assert text.count("on_update(never, UNKNOWN, RECONCILIATION)") == 1
    assert "Update(task" not in text


@pytest.mark.slow
def test_a_green_search_says_what_was_met_and_what_never(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        from hypothesis import given, settings
        from mesos_actor import Framework
        from mesos_actor.testing import SIM_SETTINGS, cluster, fault_plans

        class Idle(Framework):
            failover_timeout_s = 3600

            def on_start(self): ...
            def on_message(self, agent_id, executor_id, data): ...

        @settings(SIM_SETTINGS, max_examples=15, database=None, derandomize=True)
        @given(plan=fault_plans(kinds=["crash"]))
        def test_idle(plan):
            sim = cluster(plan=plan)
            sim.spawn(Idle)
            sim.run(60)
            sim.settle()
        """
    )

    result = pytester.runpytest("--hypothesis-show-statistics")

    result.assert_outcomes(passed=1)
    expected = [
        "its own restart: met",
        "master failover: met",
        "100.00%, scheduler, task GONE: not met",
        "100.00%, scheduler, inverse offer: not met",
        "100.00%, Idle.on_start: ran",
        "100.00%, Idle.on_message: never ran",
        "rare situations",
    ]
    result.stdout.fnmatch_lines_random([f"*{text}*" for text in expected])


@pytest.mark.slow
@pytest.mark.parametrize("check", ["assert {}", "sim.until(lambda: {}, within_s=1)"])
def test_shrinking_keeps_to_the_check_that_failed(pytester: pytest.Pytester, check: str) -> None:
    pytester.makepyfile(f"""
def test_it(sim):
    sim.faults.crash("agent-0", at_s=1)
    sim.faults.crash("agent-1", at_s=1)
    sim.run(for_s=2)
    {check.format("not sim.agents[0].host.up")}
    {check.format("sim.agents[0].host.up")}
""")

    result = pytester.runpytest()

    result.stdout.fnmatch_lines(["1 of 2 faults was needed:", "  agent0 *"])


@pytest.mark.slow
def test_every_example_of_a_search_is_judged(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        from hypothesis import example, given, settings, strategies
        from mesos_actor.testing import SIM_SETTINGS, cluster, workload

        @settings(SIM_SETTINGS, max_examples=10)
        @given(is_slow=strategies.integers().map(lambda number: False))
        @example(is_slow=True)
        def test_search(is_slow):
            sim = cluster(agents=1)
            sim.play([workload.RunJob(0, workload.sleepers(1, 100, time_limit=5))])
            if is_slow:
                sim.agents[0].actor.tasks.start_time_limit = lambda ctx, run: None
            sim.run(15)
        """
    )

    result = pytester.runpytest()

    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*limits-hold: *"])


@pytest.mark.slow
def test_other_arguments_are_shrunk_but_no_seed(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        from hypothesis import assume, given, settings, strategies
        from mesos_actor.testing import SIM_SETTINGS, fault_plans, workloads

        before, after = set(), set()

        @settings(SIM_SETTINGS, database=None, derandomize=True)
        @given(plan=fault_plans(), work=workloads(), frames=strategies.integers(0, 10_000))
        def test_search(plan, work, frames):
            (after or before).add(plan.to_json())
            assume(frames)
            if plan.timed[0].max_faults and frames >= 17:
                after.add(plan.to_json())
                raise ValueError(f"{frames} frames, {len(work)} step")

        def test_no_new_plan_was_played_after_the_failure():
            assert after <= before
        """
    )

    result = pytester.runpytest()

    result.assert_outcomes(failed=1, passed=1)
    result.stdout.fnmatch_lines(["E*ValueError: 17 frames, 1 step"])


CAUSES = """
from mesos_actor import *

class Worker(Executor):
    def run_task(self, task):
        import no_such_module

class Mine(Framework):
    worker = PythonExecutor(Worker)

    def on_offers(self, offers):
        share = Resources.of(cpus=1, mem=32)
        self.accept(offers[0], [TASK])
        self.suppress()

def test_it(sim):
    sim.spawn(Mine())
    sim.until(lambda: False, within_s=100)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("task", "cause"),
    [
        ("command_task('t', 'echo no data; exit 3', share)", ["* t: *status 3", "  no data"]),
        ("self.worker.task('t', share)", ["* t: ModuleNotFoundError: *no_such_module*"]),
        ("executor_task('t', ExecutorInfo('e', Command(('e',))), share)", ["* t: *", "*sim.add_executor."]),
        ("command_task('t', 'true', Resources.of(cpus=99))", ["* t: *cpus*"]),
    ],
)
def test_a_report_begins_with_the_failed_task(pytester: pytest.Pytester, task: str, cause: list[str]) -> None:
    pytester.makepyfile(CAUSES.replace("TASK", task))

    result = pytester.runpytest()

    result.stdout.fnmatch_lines(["*Captured simulation call*", *cause], consecutive=True)


@pytest.mark.slow
def test_a_traceback_begins_in_the_callback_that_raised(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_mine=CAUSES.replace("TASK", "1 / 0"))

    result = pytester.runpytest("--tb=short")

    result.stdout.fnmatch_lines(["*_ test_it _*", "test_mine.py:*: in on_offers"], consecutive=True)
    result.stdout.no_fnmatch_line("*/world.py:*")
