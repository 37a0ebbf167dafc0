"""Groups the cluster's events into stories for the web page: an event, and below it the events that followed from it.

The journal does not link its events. The links follow from how the leader works: an agent's tasks are lost because the
agent is, and agents register again because a leader was elected. Events of one kind in a story are counted together,
but the tasks of each job by themselves.
"""

import re
from collections.abc import Callable, Iterable
from typing import Any

from msgspec import Struct

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.problems.problem import counted

Event = dict[str, Any]

ELECTION_US = 60 * SECOND_US
"""Agents and frameworks that register within this time after an election do so because of it."""
TOGETHER_US = 5 * SECOND_US
"""Hosts to which the same happens within this time share a story."""
QUIET_US = 600 * SECOND_US
"""A story about a framework, or a host's story after its last step, takes events until it is quiet for this long."""
_OPENS = {
    *("agent-disconnected", "agent-unreachable", "agent-gone", "agent-not-ready"),
    *("agent-cordoned", "agent-draining", "agent-quarantined"),
}
_CLOSES = {"agent-reconnected", "agent-ready", "agent-uncordoned", "agent-released"}
_FOLLOWS = {
    "agent-reconnected": ("agent-disconnected", "agent-unreachable"),
    "agent-unreachable": ("agent-disconnected",),
    "agent-gone": ("agent-disconnected", "agent-unreachable"),
    "agent-ready": ("agent-not-ready",),
    "agent-drained": ("agent-draining",),
    "agent-uncordoned": ("agent-cordoned", "agent-draining"),
    "agent-released": ("agent-quarantined",),
    "task-lost": ("agent-gone", "agent-unreachable", "agent-disconnected"),
    "task-killed": ("agent-draining",),
    "task-failed": ("agent-not-ready",),
}
"""Kind of event -> the kinds of events on the same host that explain it."""
_OF_FRAMEWORK = {
    "task-failed": ("task-failed", "service-changed"),
    "task-refused": ("task-refused", "task-failed", "service-changed"),
    "task-lost": ("task-lost",),
    "task-killed": ("service-changed", "task-failed", "framework-removed", "task-killed"),
    "task-preempted": ("task-preempted",),
    "agent-withheld": ("task-failed", "service-changed"),
    "framework-subscribed": ("framework-disconnected",),
    "framework-removed": ("framework-disconnected", "task-failed", "task-killed"),
}
"""Kind of event -> the kinds that begin a story of the same framework to which it belongs."""
_ROUTINE = {"framework-subscribed", "framework-removed", "task-killed"}
_OF_HOSTS = {
    "added": "joined",
    "disconnected": "lost the connection",
    "reconnected": "reconnected",
    "unreachable": "became unreachable",
    "gone": "left for good",
    "not-ready": "stopped taking tasks",
    "ready": "recovered",
    "draining": "began to drain",
}
_OUTCOMES = {
    "finished": "finished",
    "removed": "was removed",
    "torn down": "was cancelled",
    "cancelled": "was cancelled",
}


class Story(Struct):
    """A group of related events of the cluster: a cause and its consequences. A step is the events that share a line,
    and the first step is the cause. `events` has all events in order.
    """

    steps: dict[tuple[str, str], list[Event]] = {}
    events: list[Event] = []

    def add(self, event: Event) -> None:
        self.events.append(event)
        self.steps.setdefault(_step_of(event), []).append(event)

    def describe(self, name_of: Callable[[str], str]) -> list[Event]:
        """Return for each step one of its events, with the step's `text`, `count` and times. `name_of` names a job."""
        return [_describe(same, name_of, is_effect=at > 0) for at, same in enumerate(self.steps.values())]

    def describe_each(self, events: Iterable[Event], name_of: Callable[[str], str]) -> list[Event]:
        """Like `describe`, but with a step for each of these events of the story."""
        cause = _step_of(self.events[0])
        return [_describe([event], name_of, is_effect=_step_of(event) != cause) for event in events]

    def step_at(self, position: str) -> list[Event]:
        """Return the events that share a step with the one at this position, if the story has that."""
        return next((self.steps[_step_of(event)] for event in self.events if event["position"] == position), [])

    @property
    def last_us(self) -> int:
        return int(self.events[-1]["time_us"])

    @property
    def is_routine(self) -> bool:
        """Whether the story is only about work that began, or ended as it should."""
        return all(event["kind"] in _ROUTINE and not event["cause"].startswith("failed") for event in self.events)


def _step_of(event: Event) -> tuple[str, str]:
    return event["kind"], event["framework_id"] if event["task_id"] else ""


def _describe(same: list[Event], name_of: Callable[[str], str], is_effect: bool) -> Event:
    shown = same[-1] if same[0]["task_id"] else same[0]
    has_several_causes = any(event["cause"] != shown["cause"] for event in same)
    step = shown | {
        "count": len(same),
        "is_effect": is_effect,
        "cause": "" if has_several_causes else shown["cause"],
        "hosts": len({event["agent_id"] for event in same}),
        "frameworks": len({event["framework_id"] for event in same}),
        "time_us": same[0]["time_us"],
        "last_us": same[-1]["time_us"],
    }
    return step | {"text": _words(step, shown["framework_id"] and name_of(shown["framework_id"]), is_effect)}


def _words(step: Event, job: str, is_effect: bool) -> str:
    subject, _, what = step["kind"].partition("-")
    count = step["count"]
    hosts = step["hosts"]
    cause: str = step["cause"]
    because = cause and f": {re.sub(r'^[A-Z_]+: ', '', cause)}"  # without the reason's code
    times = f" {count:,} times" if count > 1 else ""
    jobs = _and_others(job, step["frameworks"], "job")

    if subject == "agent":
        did = _OF_HOSTS.get(what) or f"{'were' if hosts > 1 else 'was'} {what}{job and f' from {job}'}"
        if hosts > 1:
            return f"{_and_others(step['hostname'], hosts, 'host')} {did}"
        return f"{step['hostname']} {did}{times}{'' if what in ('added', 'disconnected', 'ready') else because}"

    if subject == "task":
        were = "were" if count > 1 else "was"
        did = what if what == "failed" else f"{were} {what}"
        where = f" on {hosts:,} hosts" if hosts > 1 else step["hostname"] and f" on {step['hostname']}"
        return f"{f'{count:,} tasks' if count > 1 else step['task_id']} of {jobs} {did}{where}{because}"

    if step["framework_id"]:
        did = what
        if what == "subscribed":
            did = "reconnected" if is_effect else "was submitted"
        elif what == "removed":
            did = _OUTCOMES.get(cause, "ended")
        if what == "subscribed" or did in _OUTCOMES.values():
            because = ""
        if step["frameworks"] > 1:
            return f"{jobs} {re.sub(r'^was ', 'were ', did)}{because}"
        return f"{jobs} {did}{times}{because}"

    return cause.replace("tcp://", "") if subject == "leader" else f"{subject} {what}{because}"


def _and_others(name: str, count: int, noun: str) -> str:
    return f"{name} and {counted(count - 1, f'other {noun}')}" if count > 1 else name


class _Teller:
    def __init__(self) -> None:
        self.stories: list[Story] = []
        #: agent -> kind of the event that still affects it -> that event's story
        self._of_agent: dict[str, dict[str, Story]] = {}
        #: (framework or nothing, kind of the first event) -> the latest such story
        self._latest: dict[tuple[str, str], Story] = {}

    def add(self, event: Event) -> None:
        kind = event["kind"]
        agent_id = event["agent_id"]
        story = self._story_of(event)
        if story is None:
            story = self._latest[event["framework_id"], kind] = Story()
            self.stories.append(story)
        story.add(event)
        if kind in _OPENS:
            self._of_agent.setdefault(agent_id, {})[kind] = story
        elif kind in _CLOSES:
            for opened in _FOLLOWS[kind]:
                self._of_agent.get(agent_id, {}).pop(opened, None)

    def _story_of(self, event: Event) -> Story | None:
        kind = event["kind"]
        time_us = event["time_us"]
        framework_id = event["framework_id"]
        affecting = self._of_agent.get(event["agent_id"], {})
        if story := next((affecting[cause] for cause in _FOLLOWS.get(kind, ()) if cause in affecting), None):
            return story
        election = self._latest.get(("", "leader-elected"))
        is_return = kind == "agent-reconnected" or (kind == "framework-subscribed" and election is not self._first())
        if is_return and election and time_us - election.events[0]["time_us"] < ELECTION_US:
            return election
        causes = (self._latest.get((framework_id, cause)) for cause in _OF_FRAMEWORK.get(kind, ()))
        if recent := [story for story in causes if story is not None and time_us - story.last_us < QUIET_US]:
            return max(recent, key=lambda story: story.events[0]["time_us"])
        same = self._latest.get(("", kind)) if event["agent_id"] and not framework_id else None
        return same if same and time_us - same.steps[_step_of(event)][-1]["time_us"] < TOGETHER_US else None

    def _first(self) -> Story | None:
        """The story of the cluster's first election, after which no framework returns."""
        return self.stories[0] if self.stories and self.stories[0].events[0]["position"] == "1.1" else None


def stories(events: Iterable[Event]) -> list[Story]:
    """Return the stories of `events`, which are rows of the query `events` in order. The latest active comes first."""
    teller = _Teller()
    for event in events:
        teller.add(event)
    return sorted(teller.stories, key=lambda story: story.last_us)[::-1]
