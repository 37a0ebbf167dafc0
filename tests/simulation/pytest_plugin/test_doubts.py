"""A simulated test that passes says what it has not shown: as a replay, and as a search that has met nothing."""

import pytest

import mesos_actor.testing  # noqa: F401 once for all: the runs in here put sys.modules back when they end

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.slow

SCHEDULER = """
from mesos_actor import Framework


class Picky(Framework):
    def on_start(self):
        self.first = {"index", "body"}.pop()
"""
TEST = """
from picky import Picky


def test_it(sim):
    picky = sim.spawn(Picky())
    sim.run(1)
    assert picky.first == {expected!r}
"""
MACHINE = """
from hypothesis import Phase, settings
from mesos_actor.testing import SIM_SETTINGS, ClusterMachine, Plan
from picky import Picky


class Machine(ClusterMachine):
    MASTERS, AGENTS = 1, 1

    def make(self, plan):
        sim = super().make(plan)
        picky = sim.spawn(Picky())
        sim.run(1)
        assert picky.first == {expected!r}
        return sim


TestSearch = Machine.TestCase
phases = [Phase.reuse, Phase.generate]
TestSearch.settings = settings(SIM_SETTINGS, max_examples=1, stateful_step_count=1, phases=phases)


def test_steps():
    Machine().begin(plan=Plan.of([]))
"""
SEARCH = """
from hypothesis import given, settings
from mesos_actor import Framework, Resources, command_task
from mesos_actor.testing import SIM_SETTINGS, cluster, fault_plans, workload


class Greedy(Framework):
    def on_offers(self, offers):
        self.accept(offers[0], [command_task(offers[0].offer_id, "true", Resources.of(cpus=99, mem=32))])
        self.decline(offers[1:])


@settings(SIM_SETTINGS, max_examples=5, database=None, derandomize=True)
@given(plan=fault_plans())
def test_it(plan):
    sim = cluster({arguments})
    {work}
    sim.run(60)
"""


@pytest.mark.thorough
@pytest.mark.parametrize("is_machine", [False, True])
def test_a_replay_that_passes_names_the_hashes(
    is_machine: bool, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    def first_with(hash_seed: int) -> str:
        monkeypatch.setenv("PYTHONHASHSEED", str(hash_seed))
        return pytester.runpython_c("print({'index', 'body'}.pop())").outlines[0]

    failing = first_with(0)
    test = MACHINE if is_machine else TEST
    pytester.makepyfile(picky=SCHEDULER, test_it=test.format(expected="body" if failing == "index" else "index"))
    pytester.runpytest_subprocess("-k", "not test_steps").assert_outcomes(failed=1)
    (file,) = (pytester.path / ".sim-failures").glob("*.json")
    assert any(first_with(hash_seed) != failing for hash_seed in range(1, 30))

    again = ["-k", "not test_steps"] if is_machine else ["--sim-replay", str(file)]
    result = pytester.runpytest_subprocess(*again)

    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["*did not repeat the*failure*", "*other hashes*replay with PYTHONHASHSEED=0,*"])
    result.stdout.no_fnmatch_line("*has changed since*")


def test_a_replay_that_passes_names_the_changed_file(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(picky=SCHEDULER, test_it=TEST.format(expected="title"))
    pytester.runpytest().assert_outcomes(failed=1)
    (file,) = (pytester.path / ".sim-failures").glob("*.json")
    pytester.makepyfile(picky=SCHEDULER.replace('"index", "body"', '"title"'))

    result = pytester.runpytest("--sim-replay", str(file))

    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["*did not repeat the failure*", "  picky.py has changed since."])
    result.stdout.no_fnmatch_line("*hashes*")
    result.stdout.no_fnmatch_line("*test_it.py has changed*")


def test_the_pasted_steps_of_a_machine_name_the_changed_file_until_the_record_is_deleted(
    pytester: pytest.Pytester,
) -> None:
    pytester.makepyfile(picky=SCHEDULER, test_it=MACHINE.format(expected="title"))
    pytester.runpytest("-k", "not test_steps").assert_outcomes(failed=1)
    (file,) = (pytester.path / ".sim-failures").glob("*.json")
    pytester.makepyfile(picky=SCHEDULER.replace('"index", "body"', '"title"'))

    result = pytester.runpytest("-k", "not TestSearch")

    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["*did not repeat the*", "  picky.py has changed since.", f"*delete*{file.name}."])
    file.unlink()
    pytester.runpytest().stdout.no_fnmatch_line("*did not repeat*")


@pytest.mark.parametrize(
    ("arguments", "work", "doubts"),
    [
        ("", "", ["No example met a fault"]),
        ("plan=plan", "sim.spawn(Framework())", ["In no example did your scheduler launch a task"]),
        ("plan=plan", "sim.spawn(Greedy())", ["In no example did your scheduler launch a task"]),
        ("plan=plan", "sim.play([workload.RunJob(0, workload.sleepers(2, 5), attached=True)])", []),
    ],
)
def test_a_search_says_what_it_has_never_met(
    arguments: str, work: str, doubts: list[str], pytester: pytest.Pytester
) -> None:
    pytester.makepyfile(test_it=SEARCH.format(arguments=arguments, work=work))

    result = pytester.runpytest()

    result.assert_outcomes(passed=1)
    assert [line.strip().partition(".")[0] for line in result.outlines if "o example" in line] == doubts
