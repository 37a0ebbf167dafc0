"""Things that people do again and again, each with a result that must be right."""

import itertools
from collections.abc import Callable, Sequence
from typing import NamedTuple

from mesos_actor.simulation.judge.facts import PATIENCE_S
from tests.rig.checks import Claim
from tests.rig.premises import Mark, Person, Premises


class Routine(NamedTuple):
    member: str
    kind: str
    run: Callable[[Person, str], None]
    at_once: int = 1
    pause_s: float = 1
    is_request: bool = False
    """Whether it submits no job, and is reported only when it fails."""


class Outcome(NamedTuple):
    kind: str
    submitted_s: float
    took_s: float
    error: str

    def is_excused_by(self, mark: Mark) -> bool:
        """Whether the request has failed during this fault, or in the time that the promises allow afterwards."""
        return self.kind in mark.interrupts and mark.at_s <= self.submitted_s + self.took_s <= mark.end_s + PATIENCE_S


def judge_outcomes(kind: str, outcomes: Sequence[Outcome], marks: Sequence[Mark]) -> Claim:
    outcomes = [outcome for outcome in outcomes if outcome.kind == kind]
    correct = sum(not outcome.error for outcome in outcomes)
    longest_s = max((outcome.took_s for outcome in outcomes), default=0)
    excused = sum(any(map(outcome.is_excused_by, marks)) for outcome in outcomes if outcome.error)
    text = f"{kind} {correct} of {len(outcomes)} (at most {longest_s:.0f} s)"
    if excused:
        text += f", {excused} interrupted by faults"
    return Claim(0 < correct == len(outcomes) - excused, text)


class Routines:
    """Repeats each routine in threads of its own, from now until `is_evening` is set."""

    def __init__(self, premises: Premises, routines: Sequence[Routine]) -> None:
        self.outcomes: list[Outcome] = []
        self._premises = premises
        self._kinds = [routine.kind for routine in routines]
        self._numbers = itertools.count(1)
        self._people = {"operator": premises.operator, **premises.members}
        self._running = [
            premises.threads.submit(self._repeat, routine) for routine in routines for _ in range(routine.at_once)
        ]

    def _repeat(self, routine: Routine) -> None:
        while not self._premises.is_evening.is_set():
            name = f"{routine.kind}-{next(self._numbers)}"
            submitted_s = self._premises.now_s()
            error = ""
            try:
                routine.run(self._people[routine.member], name)
            except (AssertionError, OSError, ValueError) as failure:
                error = f"{type(failure).__name__}: {failure}"

            outcome = Outcome(routine.kind, submitted_s, self._premises.now_s() - submitted_s, error)
            self.outcomes.append(outcome)
            if error or not routine.is_request:
                result = error[-2000:] or "right"
                self._premises.say(f"{routine.member}'s {name} after {outcome.took_s:.0f} s: {result}")
            self._premises.is_evening.wait(routine.pause_s)

    def finish(self) -> list[Claim]:
        """Wait for the open jobs, and judge each kind."""
        for thread in self._running:
            thread.result()
        return [judge_outcomes(kind, self.outcomes, self._premises.marks) for kind in self._kinds]
