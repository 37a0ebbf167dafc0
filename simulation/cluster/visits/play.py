"""Plays the steps of a workload that are visits: simulated command-line sessions whose answers are checked."""

from mesos_actor.protocol.ids import Role
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.play_jobs import Jobs
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.cluster.visits.access import enter_task, invite_guest, use_secret
from mesos_actor.simulation.cluster.visits.jobs import show_job, try_file
from mesos_actor.simulation.cluster.visits.listings import look_around
from mesos_actor.simulation.cluster.visits.terminal import OPERATOR, Terminal, resume


def start_visit(sim: Stage, jobs: Jobs, step: workload.OfVisitors) -> None:
    """Begin the visit. Nothing happens for a job that the cluster has not accepted."""
    match step:
        case workload.LookAround():
            resume(look_around(Terminal(sim, step.user or OPERATOR)))
        case workload.TryFile():
            resume(try_file(Terminal(sim, step.user or OPERATOR), step.file))
        case workload.RotateSecret():
            resume(use_secret(Terminal(sim, OPERATOR), Role(step.role)))
        case workload.InviteGuest():
            resume(invite_guest(Terminal(sim, OPERATOR), step))
        case workload.ShowJob() | workload.EnterTask():
            job = jobs.find(step.job)
            if job is None or not jobs.id_of(job):
                return
            owner = Terminal(sim, job.step.user or OPERATOR)
            if isinstance(step, workload.ShowJob):
                resume(show_job(owner, jobs.id_of(job)))
            else:
                resume(enter_task(owner, jobs.id_of(job), step))
