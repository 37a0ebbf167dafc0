"""A job that has ended goes on under its id, for its owner alone, and its variables wait for that."""

import asyncio

import pytest

from mesos_actor.features.slurm.listing import QUERY, JobId, jobs_of
from mesos_actor.features.slurm.request import CONTINUES
from mesos_actor.features.slurm.shell import cluster
from mesos_actor.features.slurm.shell.continuations import continue_job
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import STANDS_FOR_LABEL, Role, id_number
from mesos_actor.protocol.messages.scheduler import Subscribe, Teardown
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.passed_variables import KEPT_LABEL, PREFIX, SECRET_LABEL
from mesos_actor.testing import Run
from tests.features.jobs import job_cluster
from tests.features.slurm.simulated import FOREVER, sbatch, slurm_cluster
from tests.simulation.cluster.team_scene import ID, ask, rows, teams
from tests.simulation.cluster.team_secrets import YEAR_MS, secret

FAILS = Run(duration_us=1_000_000, exit_status=1)


@pytest.mark.parametrize(("outcome", "is_kept"), [("failed: no", True), ("cancelled", True), ("finished", False)])
def test_the_variables_of_an_unfinished_job_stay_for_five_minutes(outcome, is_kept):
    sim = teams()
    name = PREFIX + "1"
    assert ask(sim, "alice", secret(name, "ads")).ok
    labels = {SECRET_LABEL: name, KEPT_LABEL: ""}
    info = FrameworkInfo("job", roles=(Role("ads"),), failover_timeout_ms=YEAR_MS, labels=labels)
    job = ask(sim, "alice", Subscribe(info, operation_id=ID)).framework_id
    assert ask(sim, "alice", Teardown(job, ID, outcome)).ok

    seen = []
    for seconds in (10, 290, 40):
        sim.run(seconds)
        seen.append(name in {row["name"] for row in rows(sim, "alice", "secrets")})
    assert seen == [is_kept, is_kept, False]


def test_another_users_job_cannot_take_the_id_of_a_failed_one():
    sim = slurm_cluster(lambda job: FOREVER if job.request.earlier_ids else FAILS)
    failed = sbatch(sim, "-J own")
    sim.run(5)
    number = id_number(failed)
    sbatch(sim, "-J other", principal="eve", labels={STANDS_FOR_LABEL: f"{number}-{number}"}, noted={CONTINUES: failed})
    sim.run(5)

    found = [row | {"asker": "ann"} for row in job_cluster.rows(sim, QUERY, ids=str(number))]
    entries = cluster.entries_of(list(jobs_of(found)), [JobId(number)])
    assert len(found) == 2
    assert [(entry.job.request.name, entry.state) for entry in entries] == [("own", "FAILED")]


@pytest.mark.parametrize(("asker", "age_s", "words"), [("eve", 5, "with your rights"), ("ann", 305, "too long ago")])
def test_only_the_owner_continues_a_job_and_only_while_it_has_its_variables(asker, age_s, words):
    sim = slurm_cluster(lambda _: FAILS)
    sbatch(sim, "-J own", labels={KEPT_LABEL: ""})
    sim.run(age_s)
    (job,) = jobs_of(row | {"asker": asker} for row in job_cluster.rows(sim, QUERY))

    with pytest.raises(InvalidInput, match=words):
        asyncio.run(continue_job(None, job, job.entries, is_held=False))
