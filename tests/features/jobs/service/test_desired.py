"""Which version a service would return to."""

from __future__ import annotations

from mesos_actor.features.jobs.service.state import ServiceState
from tests.features.jobs.service.test_rollouts import run
from tests.features.jobs.service.test_state import spec
from tests.features.jobs.service.test_updates import BETTER, Clock, applied


def test_a_first_version_that_runs_is_returned_to_although_it_was_never_proven() -> None:
    clock = Clock(ServiceState(spec()))
    clock.step()

    clock.service.apply(spec(**BETTER))
    run(clock, 30, runs=False)

    assert (clock.service.version, clock.service.trial.failed_version) == (0, 1)


def test_an_earlier_version_that_is_applied_again_and_fails_gives_way_to_the_later() -> None:
    clock = applied()
    run(clock, 10)

    clock.service.apply(spec())
    run(clock, 30, runs=False)

    assert (clock.service.version, clock.service.trial.failed_version) == (1, 0)
