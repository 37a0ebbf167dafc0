"""The leader's answer to Slurm's `--test-only`: a forecast of when a job would start if it were submitted now.

The job stands in the queue of one forecast, so fair share, quotas and backfill count as for a real one.
"""

from collections.abc import Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, number_position
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.actors.master_parts.offers import constraints_error
from mesos_actor.actors.master_parts.scheduling import VALID_US_PER_WORK, Forecaster, Preferences
from mesos_actor.features.slurm.listing import TRIAL_QUERY, Place
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo
from mesos_actor.protocol.priorities import nice_error
from mesos_actor.protocol.validation.rules import demands_error, framework_error

_NEWEST_JOB = FrameworkId(f"trial-{10**15}")
_KEPT_US = 5_000_000
"""A forecast that has finished is kept for its asker until this long after its beginning."""


class _Trial(NamedTuple):
    question: tuple[str, Demand, int]
    """The asker, the demand and the nice value."""
    forecaster: Forecaster
    began_us: int


class TrialQuery:
    """The leader's query that forecasts when a Slurm job would start. `match` has a `demand` as JSON, and `nice`. The
    one row is a `Place`. No row means: ask again soon.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._trial: _Trial | None = None
        #: These forecasts cannot be shared, so a pause after each bounds their part of the leader's time.
        self._rests_until_us = 0
        term.operators.add_query(TRIAL_QUERY, (self._answer, number_position))

    def _answer(self, view: View, match: Mapping[str, str], after: int) -> list[Candidate]:
        nice = match.get("nice", "0")
        problem = nice_error(nice)
        if problem:
            raise InvalidInput(problem)

        demand = _read_demand(view, match.get("demand", ""))
        trial = None if after >= 1 else self._trial_for(view, demand, int(nice))
        if trial is None or not trial.forecaster.is_finished:
            return []

        self._trial = None
        self._rests_until_us = view.now_us + trial.forecaster.work * VALID_US_PER_WORK
        row = msgspec.structs.asdict(_place_in(trial.forecaster))
        return [("1", row.copy, 1)]

    def _trial_for(self, view: View, demand: Demand, nice: int) -> _Trial | None:
        """The forecast for this question, which is begun unless another one is under way."""
        question = (view.viewer.principal, demand, nice)
        trial = self._trial
        if trial is not None and not (trial.forecaster.is_finished and view.now_us > trial.began_us + _KEPT_US):
            return trial if trial.question == question else None
        if view.now_us < self._rests_until_us:
            return None

        view.cluster.flush()
        has_all_rights = not view.cluster.access.enforced or view.cluster.access.has(view.viewer.principal, "all")
        preferences = Preferences(
            view.viewer.person,
            nice=nice,
            is_queued=True,
            always_declares=True,
            may_use_unlisted_ports=has_all_rights,
        )
        forecaster = view.scheduling.forecast_with(_NEWEST_JOB, preferences, demand, view.now_us)
        view.forecasts.add_trial(forecaster)
        self._trial = _Trial(question, forecaster, view.now_us)
        return self._trial


def _place_in(forecaster: Forecaster) -> Place:
    statuses = forecaster.forecast.statuses
    status = statuses.get(_NEWEST_JOB)
    if status is None:
        return Place()

    place = Place(status.position, len(statuses), status.reason)
    if status.start is None:
        return place
    hosts = tuple(host.spec.site["hostname"] for host in status.start.hosts)
    return replace(place, start_us=status.start.start_us, hosts=hosts)


def _read_demand(view: View, text: str) -> Demand:
    try:
        demand = msgspec.json.decode(text, type=Demand)
    except msgspec.DecodeError as error:
        raise InvalidInput(f"demand: {error}") from None

    asker = view.viewer.principal
    role = view.cluster.access.resolve_role(asker, demand.role)
    if not view.cluster.access.may_use_role(asker, role):
        raise InvalidInput(f"demand: {asker} may not use the role {role}")

    demand = replace(demand, role=role, for_workers=FrameworkId(""))
    info = FrameworkInfo(name="trial", roles=(role,))
    problem = framework_error(info, (), info.principal) or demands_error([demand], info) or constraints_error([demand])
    if problem:
        raise InvalidInput(problem)
    return demand
