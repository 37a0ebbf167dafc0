"""The planted bugs still fit the product, and the search finds one of them."""

import multiprocessing
import re
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor

import pytest

from mesos_actor.simulation.judge.promises import Promise
from tests.simulation.planted.bugs import (
    BLIND,
    BUGS,
    OF_CHECKPOINTS,
    OF_HANDED_FILES,
    OF_INTERFACES,
    OF_STORES,
    PLANTABLE,
    Bug,
)
from tests.simulation.planted.checkpoint_runs import broken_promises
from tests.simulation.planted.interface_runs import FURTHER_SEEDS, WITNESSES, broken_invariant
from tests.simulation.planted.outage_scenes import SCENES, broken_promise
from tests.simulation.planted.search import plant
from tests.simulation.planted.store_runs import broken_by_restart_after_power_cut, first_breach
from tests.structure.sources import ROOT

AREAS = {"registry", "recovery", "update streams", "planner", "preemption", "jobs", "pools"}


@pytest.mark.parametrize("bug", PLANTABLE.values(), ids=list(PLANTABLE))
def test_a_bug_can_be_planted(bug: Bug) -> None:
    source = (ROOT / f"{bug.module.replace('.', '/')}.py").read_text()

    assert source.count(bug.old) == 1, "write the bug anew, so that users would suffer the same"
    compile(source.replace(bug.old, bug.new), bug.module, "exec")


def test_there_are_enough_of_every_area_and_half_are_blind() -> None:
    assert len(BUGS) >= 24
    assert {bug.area for bug in BLIND} == AREAS
    assert 2 * len(BLIND) >= len(BUGS)


@pytest.mark.thorough
@pytest.mark.slow
def test_the_search_plants_a_bug_and_finds_it() -> None:
    command = [sys.executable, "-m", "tests.simulation.planted.search", "eviction-costs-a-retry"]

    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)

    assert re.search(
        r"^eviction-costs-a-retry +seed +\d+, after +[1-9]\d* s of CPU: (order|outcomes)-", done.stdout, re.M
    )
    assert done.stdout.splitlines()[-1].startswith("1 of 1 planted bugs were found")


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize("name", SCENES)
def test_an_outage_breaks_a_promise_only_with_its_bug(name: str) -> None:
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, context, initializer=plant, initargs=(PLANTABLE[name],)) as planted:
        assert planted.submit(broken_promise, name).result() in set(Promise)

    assert broken_promise(name) == ""


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize("bug", OF_INTERFACES, ids=lambda bug: bug.name)
def test_the_user_of_an_interface_notices_a_bug(bug: Bug) -> None:
    witness = WITNESSES[bug.name]
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, context, initializer=plant, initargs=(bug,)) as planted:
        assert planted.submit(broken_invariant, witness, FURTHER_SEEDS).result() == witness.invariant

    assert broken_invariant(witness, seeds=1) == ""


@pytest.mark.thorough
@pytest.mark.slow
@pytest.mark.parametrize(
    "bug", [bug for bug in OF_STORES if bug.name != "silent-host-counts"], ids=lambda bug: bug.name
)
def test_a_drawn_store_breaks_a_promise_only_with_its_bug(bug: Bug) -> None:
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, context, initializer=plant, initargs=(bug,)) as planted:
        breach = planted.submit(first_breach, range(60)).result()

    assert breach is not None
    assert breach.promise in (Promise.MINIMUM_HOLDS, Promise.MEMBERS_KEEP_ADDRESSES, Promise.NO_EMPTY_RESTARTS)
    assert first_breach([breach.seed]) is None


@pytest.mark.thorough
@pytest.mark.slow
@pytest.mark.parametrize("bug", OF_CHECKPOINTS, ids=lambda bug: bug.name)
def test_a_drawn_training_loses_its_checkpoint_with_a_bug(bug: Bug) -> None:
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, context, initializer=plant, initargs=(bug,)) as planted:
        assert Promise.CHECKPOINTS_ARE_FOUND in planted.submit(broken_promises, range(30)).result()


@pytest.mark.thorough
@pytest.mark.slow
@pytest.mark.parametrize("bug", OF_HANDED_FILES, ids=lambda bug: bug.name)
def test_a_step_of_a_drawn_pipeline_finds_other_files_with_a_bug(bug: Bug) -> None:
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, context, initializer=plant, initargs=(bug,)) as planted:
        assert Promise.FILES_ARE_HANDED_ON in planted.submit(broken_promises, range(30), of_pipelines=True).result()


@pytest.mark.slow
def test_drawn_pipelines_keep_all_promises() -> None:
    assert broken_promises(range(15, 25), of_pipelines=True) == ""


@pytest.mark.slow
def test_a_restart_after_a_power_cut_breaks_the_minimum_only_if_silent_hosts_count() -> None:
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, context, initializer=plant, initargs=(PLANTABLE["silent-host-counts"],)) as planted:
        assert Promise.MINIMUM_HOLDS in planted.submit(broken_by_restart_after_power_cut).result()

    assert broken_by_restart_after_power_cut() == set()
