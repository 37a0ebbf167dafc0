"""A program reads what a job's replaced tasks have printed."""

from datetime import UTC, datetime

from mesos_actor import Jobs
from tests.cluster.real_cluster import Cluster


def test_python_reads_all_attempts_of_a_period(shared: Cluster) -> None:
    began = datetime.now(UTC)
    script = "echo word; test $MESOS_TASK_ID != twice.0"
    job = Jobs(shared.masters, key_dir=shared.key_dir).submit(["sh", "-c", script], name="twice", retries=1)
    job.wait()

    assert job.logs() == "word\n"
    assert job.logs(since=began) == job.logs(0, since="1h") == "[twice.0] word\n[twice.0.1] word\n"
    assert job.logs(until=began) == ""
