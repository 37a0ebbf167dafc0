"""Every kind of message may be lost, while its link stands and nobody is told: everything still comes to its end.

What can be lost is collected from a calm run, so a message that is new is lost here too, without anybody adding it.
"""

from collections.abc import Iterator

import pytest

from mesos_actor.protocol.messages import MESSAGES, agents, clients, containers, executors, registry, scheduler
from mesos_actor.testing import Key, Plan
from tests.repetitions import thorough
from tests.simulation.calm_run import begin, crossings, kind_of

FIRST = 3
"""So many of the first of each kind are lost, each in a run of its own, and the last."""
BOUND_S = 150
"""Virtual time in which the day must be over, whichever one message was lost. Without any loss it takes 18 s."""

NOT_IN_A_CALM_RUN = {
    "TasksFetching": "repeated with each Pong while the fetch lasts; see tests/simulation/judge/test_pulls.py",
    "SetTimeLimits": "repeated while its tasks run; see tests/features/jobs/batch/test_scheduler.py",
    "StopExecutor": "at most once, like SHUTDOWN in Mesos",
    "ShutdownExecutor": "passes that on",
    "Refused": "an answer to what is not allowed, and to repeats",
    "ReconcileExecutor": "asked when something was lost; lost itself in the test of losses in a row",
    "Heartbeat": "asked when the master was silent for long; unanswered, it is given up (framework_parts)",
    "RecallTasks": "asked by a leader that has just begun; lost in the test of histories",
    "RecalledTasks": "the answer to that",
    **dict.fromkeys(("CordonAgent", "UncordonAgent", "ChangeMaintenance"), "lost in the tests of drains"),
    **dict.fromkeys(
        ("ChangeAccess", "UpdateAccess", "PutSecret", "RemoveSecret", "UpdateQuotas", "UpdateTimeLimit"),
        "lost in the tests of teams",
    ),
    **dict.fromkeys(("RegistrationPart", "RegistrationPartReceived"), "lost in the tests of large registrations"),
    **dict.fromkeys(("ResolveImage", "LookUpImage"), "lost in the tests of image pins"),
    "ApplyTeams": "repeated in the tests of teams",
    **dict.fromkeys(("ApplyPool", "RemovePool"), "repeated in the tests of pools"),
    **dict.fromkeys(("Vacate", "Vacated"), "lost in the tests of results"),
    "FinishUpgrade": "repeated in the tests of upgrades",
    "NoteRelease": "stays within a process",
    "ReleaseRestored": "repeated in the tests of restores",
    "TakeOverJob": "repeated in the tests of members",
    "ChangeResources": "its answer is lost in the tests of volumes",
    "MoveVolume": "repeated in the tests of moves",
    "AcceptGang": "lost only in random runs, which draw gangs",
    "OnBehalf": "the gateway repeats it like any request, and answers 503 after a timeout",
    **dict.fromkeys(("Invite", "RevokeKeys", "UpdateKeys"), "lost in the tests of invitations"),
    **dict.fromkeys(("SetHttpSecret", "SignIn"), "repeated in the tests of logins"),
    **dict.fromkeys(("AskEndpoints", "ServiceEndpoints"), "lost in the tests of configuration"),
    **dict.fromkeys(("AskKnownPorts", "KnownPorts"), "lost in the tests of given ports"),
    "RequestStops": "lost in the tests of stop permits",
    **dict.fromkeys(("EditTemplates", "EditTaskTemplates", "TemplatesEdited"), "lost only in random runs with stores"),
    "OpenTunnel": "below the simulated network; a connection that gets no tunnel is closed, and made again",
    **dict.fromkeys(("ArrayFinished", "AcknowledgeArray"), "lost in the tests of arrays"),
    "Posted": "stays in its process",
    "KillTaken": "answers an operator's request, of which a calm run has none; the end of the task answers it, too",
}


def _cases() -> Iterator[tuple[str, Key, bool]]:
    """(class, which one, whether it is the first of its kind between two kinds of hosts)."""
    for kind, keys in sorted(crossings().items()):
        seen: set[tuple[str, str]] = set()
        chosen: dict[Key, bool] = {}
        for key in keys:
            between = (kind_of(key[0]), kind_of(key[1]))
            if between not in seen:
                seen.add(between)
                chosen[key] = True
        for key in [*keys[:FIRST], keys[-1]]:
            chosen.setdefault(key, False)
        yield from ((kind, key, first) for key, first in chosen.items())


def _parameters() -> list[object]:
    return [
        pytest.param(
            key,
            id=f"{kind}-{key[0]}-{key[1]}-{key[2]}",
            marks=[] if first else [pytest.mark.slow, pytest.mark.thorough],
        )
        for kind, key, first in _cases()
    ]


@pytest.mark.sampled
@pytest.mark.slow
@pytest.mark.parametrize("key", _parameters())
def test_one_lost_message_changes_nothing_in_the_end(key: Key) -> None:
    day = begin(Plan({key: ()}))

    day.finish(BOUND_S)

    assert day.sim.world.network.counts["lost"] >= 1


FIRST_KEYS = [key for _, key, first in _cases() if first]


@pytest.mark.slow
@pytest.mark.parametrize(
    "key", [*FIRST_KEYS[::24], *thorough(key for at, key in enumerate(FIRST_KEYS) if at % 24)], ids=str
)
def test_four_messages_lost_in_a_row_change_nothing_in_the_end(key: Key) -> None:
    source, destination, n = key
    day = begin(Plan({(source, destination, n + more): () for more in range(4)}))

    day.finish(1_200)


def test_every_message_that_crosses_links_is_lost_here_or_has_a_reason_not_to_be() -> None:
    local = {name for module in (containers, registry) for name in vars(module) if name in MESSAGES}
    crossing = {name for module in (agents, clients, executors, scheduler) for name in vars(module) if name in MESSAGES}
    calm = set(crossings())

    assert crossing - calm == set(NOT_IN_A_CALM_RUN)
    assert calm - crossing == {"ReadFile", "FileData"}
    assert local & calm == {"ReadFile", "FileData"}
