"""For each planted bug of an interface, a drawn run that shows the bug."""

from typing import NamedTuple


class Witness(NamedTuple):
    """A run, and the invariant that the bug breaks in it."""

    interface: str
    seed: int
    invariant: str


WITNESSES = {
    "slurm-hides-exit-code": Witness("slurm", 11, "slurm-states-are-true"),
    "cut-step-counts-as-completed": Witness("slurm", 321, "slurm-states-are-true"),
    "aftercorr-ignores-failure": Witness("slurm", 41, "slurm-waits-hold"),
    "no-requeue-is-ignored": Witness("slurm", 89, "slurm-requeues-have-causes"),
    "task-comment-hides-the-arrays": Witness("slurm", 12, "slurm-descriptions-last"),
    "requeued-job-gets-a-new-id": Witness("slurm", 2, "slurm-ids-last"),
    "requeue-repeats-completed-tasks": Witness("slurm", 2, "slurm-requeues-have-causes"),
    "cron-catches-up-after-resume": Witness("cron", 137, "schedules-are-kept"),
    "cron-ignores-rerun": Witness("cron", 0, "schedules-are-kept"),
    "started-call-is-taken-back": Witness("calls", 104, "functions-run-once"),
    "call-loses-a-retry": Witness("calls", 239, "futures-are-true"),
    "recomputed-value-is-not-compared": Witness("calls", 1, "kept-values-are-true"),
    "drain-takes-kept-values": Witness("calls", 1, "kept-values-stay"),
    "update-drops-offer-constraints": Witness("mesos-api", 197, "mesos-events-are-true"),
}
FURTHER_SEEDS = 60
"""A change to the product's timing may move a bug to another seed."""


def broken_invariant(witness: Witness, seeds: int) -> str:
    """Play so many seeds from the witness's on, and return what breaks first. A bug must be planted before this."""
    from mesos_actor.simulation.drawing.interfaces import draw_interface_run
    from mesos_actor.simulation.runs.trial import play

    for seed in range(witness.seed, witness.seed + seeds):
        if broken := play(draw_interface_run(seed, witness.interface)).broken:
            return broken.what
    return ""
