"""The scheduler core: decides which waiting job gets which host and when, and which tasks are preempted for it.

It rests on one question, which one function answers: **how many tasks of this resource request fit in this free
capacity?** (`fit`)

- A `ResourceRequest` is all that one task needs: scalars, ports, constraints, relations such as `rack:UNIQUE`, and
  time.
- A `FreeCapacity` is what is free on one host, and a `Load` is what a task takes of it.
- `fit` returns a count, or the reason why that count is 0.

Everything else only chooses the capacity to ask about:

| who asks                        | about which free capacity                            | where                 |
|---------------------------------|------------------------------------------------------|-----------------------|
| offers                          | what is free now                                     | offers/               |
| planned starts, for backfill    | what will be free when the running tasks have ended  | planning.py           |
| expected starts                 | the same, after the starts of the jobs ahead         | forecast.py           |
| preemption                      | what would be free without some victims              | preemption/           |
| `why`                           | what is free now, and the empty host                 | explanations.py       |
| problems, time limits and pools | empty hosts, some of which do not exist yet          | outside this package  |

For example, a job waits for 2 cpus and port 80. A host has 3 cpus free, and a task that ends in an hour holds port 80
there. Offers learn that the port is taken. The planner learns that the job fits in an hour, so later jobs may use the
two cpus only until then. Preemption learns that killing any other task would not help.

Planning works on a `Snapshot`, so it changes nothing real. A `Timeline` says what is free when. queue/ says who goes
next, by hierarchical dominant-resource fairness. A "job" here is a framework in one of its roles (`QueueEntry`).

The package is pure. The master reports events to `SchedulerCore`, answers its questions through `HostFacts`, and sends
the offers and kills. Code outside imports only the names below. docs/internals/scheduler.md has the rules.
"""

from mesos_actor.actors.master_parts.scheduling.allocation import Allocation, Assigned, Refusal, merged, sum_assigned
from mesos_actor.actors.master_parts.scheduling.core import SchedulerCore
from mesos_actor.actors.master_parts.scheduling.diagnosis import HOPELESS
from mesos_actor.actors.master_parts.scheduling.facts import Cost, HostFacts, Occupant, VictimCosts
from mesos_actor.actors.master_parts.scheduling.fit import Fit, Misfit, fit
from mesos_actor.actors.master_parts.scheduling.forecast import VALID_US_PER_WORK, Forecaster, Forecasts, QueueStatus
from mesos_actor.actors.master_parts.scheduling.free_capacity import ALL_SLOTS, FreeCapacity, Load
from mesos_actor.actors.master_parts.scheduling.guests import Guest
from mesos_actor.actors.master_parts.scheduling.host import IN_USE, Claim, Host
from mesos_actor.actors.master_parts.scheduling.matching import LOOKUPS_PER_WORK, MatchingHosts
from mesos_actor.actors.master_parts.scheduling.offers.backoff import OfferBackoff
from mesos_actor.actors.master_parts.scheduling.offers.workers import workers_of
from mesos_actor.actors.master_parts.scheduling.preemption.search import Cause, PreemptionPlan, PreemptionSearch
from mesos_actor.actors.master_parts.scheduling.queue.demand import Preferences
from mesos_actor.actors.master_parts.scheduling.queue.nodes import DEFAULT_WEIGHT_MILLI, QueueEntry
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import Meter
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import MILLIONTHS
from mesos_actor.actors.master_parts.scheduling.queue.usage import UsageKey
from mesos_actor.actors.master_parts.scheduling.quota_rules import user_limit_text
from mesos_actor.actors.master_parts.scheduling.request import (
    NEVER_US,
    HostSpec,
    Peers,
    ResourceRequest,
    Window,
    slots_of,
)
from mesos_actor.actors.master_parts.scheduling.state import SchedulingState
from mesos_actor.actors.master_parts.scheduling.timeline import Booking, end_of
from mesos_actor.actors.master_parts.scheduling.vectors import Vector

__all__ = [
    "ALL_SLOTS",
    "DEFAULT_WEIGHT_MILLI",
    "HOPELESS",
    "IN_USE",
    "LOOKUPS_PER_WORK",
    "MILLIONTHS",
    "NEVER_US",
    "VALID_US_PER_WORK",
    "Allocation",
    "Assigned",
    "Booking",
    "Cause",
    "Claim",
    "Cost",
    "Fit",
    "Forecaster",
    "Forecasts",
    "FreeCapacity",
    "Guest",
    "Host",
    "HostFacts",
    "HostSpec",
    "Load",
    "MatchingHosts",
    "Meter",
    "Misfit",
    "Occupant",
    "OfferBackoff",
    "Peers",
    "PreemptionPlan",
    "PreemptionSearch",
    "Preferences",
    "QueueEntry",
    "QueueStatus",
    "Refusal",
    "ResourceRequest",
    "SchedulerCore",
    "SchedulingState",
    "UsageKey",
    "Vector",
    "VictimCosts",
    "Window",
    "end_of",
    "fit",
    "merged",
    "slots_of",
    "sum_assigned",
    "user_limit_text",
    "workers_of",
]
