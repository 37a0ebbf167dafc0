"""The leader's answer to `--test-only`: when a job would start if it were submitted now.

The allocator has the job while one forecast is made, so fair share, quotas and backfill count as for a real one.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from ...actors.inspection.queries import Candidate, View, number_place
from ...actors.leader_term import LeaderTerm
from ...actors.master_parts.offers import constraints_error
from ...actors.scheduling.forecast import VALID_US_PER_WORK, ForecastCache
from ...actors.scheduling.queue.nodes import Preferences
from ...protocol.errors import InvalidInput
from ...protocol.ids import FrameworkId
from ...protocol.messages.values import Demand, FrameworkInfo
from ...protocol.priorities import nice_error
from ...protocol.validation.rules import demands_error, framework_error
from .listing import TRIAL_QUERY, Place

_NEWEST_JOB = FrameworkId(f"trial-{10**15}")


class TrialQuery:
    """`match` has a `demand` as JSON, and `nice`. The one row is a `Place`. No row means: ask again soon."""

    def __init__(self, term: LeaderTerm) -> None:
        #: These forecasts cannot be shared, so a pause after each bounds their part of the leader's time.
        self._rests_until_us = 0
        term.operators.sources[TRIAL_QUERY] = (self._answer, number_place)

    def _answer(self, view: View, match: Mapping[str, str], after: int) -> list[Candidate]:
        nice = match.get("nice", "0")
        problem = nice_error(nice)
        if problem:
            raise InvalidInput(problem)

        demand = _read_demand(view, match.get("demand", ""))
        if after >= 1 or view.now_us < self._rests_until_us:
            return []
        row = msgspec.structs.asdict(self._forecast(view, demand, int(nice)))
        return [("1", row.copy, 1)]

    def _forecast(self, view: View, demand: Demand, nice: int) -> Place:
        state = view.scheduling.state
        preferences = Preferences(view.viewer.principal, nice=nice, is_queued=True, always_declares=True)
        view.scheduling.add_framework(_NEWEST_JOB, [demand.role], ())
        try:
            state.set_preferences(_NEWEST_JOB, preferences)
            view.scheduling.set_demand(_NEWEST_JOB, [demand])
            forecast = ForecastCache(state, view.cluster.flush).at(view.now_us)
        finally:
            view.scheduling.remove_framework(_NEWEST_JOB)
        self._rests_until_us = view.now_us + forecast.work * VALID_US_PER_WORK

        standing = forecast.standings.get(_NEWEST_JOB)
        if standing is None:
            return Place()

        place = Place(standing.place, len(forecast.standings), standing.reason)
        if standing.start is None:
            return place
        hosts = tuple(view.cluster.agents[pool.agent_id].info.hostname for pool in standing.start.places)
        return replace(place, start_us=standing.start.start_us, hosts=hosts)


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
