"""A task whose job names a zone computes its days in that zone, whatever files its host has."""

import subprocess

import pytest

from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.isolation.pipeline import time_zones
from mesos_actor.isolation.pipeline.time_zones import zone_variables

TIMES = {
    "Asia/Tokyo": "2025-12-01T05:00:00+09:00",
    "Europe/Berlin": "2025-07-01T00:30:00+02:00",
    "America/Port-au-Prince": "2025-12-01T23:30:00-05:00",
}


def commands_of_a_run(zone):
    task = {"name": "t", "shell": "true", "sidecar": [{"name": "s", "shell": "true"}]}
    task["init"] = [{"name": "i", "shell": "true"}]
    cron = cron_spec({"name": "c", "schedule": "@daily", "time_zone": zone, "task": [task]})
    [group] = batch_spec(cron.run_keys({})).task
    return [shape.to_command() for shape in (group, *group.members())]


@pytest.mark.parametrize("zone", TIMES)
def test_date_prints_the_scheduled_time_without_the_zones_file(zone, tmp_path, monkeypatch):
    monkeypatch.setattr(time_zones, "ZONE_FILES", str(tmp_path))
    monkeypatch.setattr(time_zones, "zone_files", time_zones.zone_files.__wrapped__)
    commands = commands_of_a_run(zone)
    assert len(commands) == 3

    for command in commands:
        variables = zone_variables(command)
        env = {"TZDIR": str(tmp_path)} | variables
        assert (
            subprocess.check_output(["date", "-d", TIMES[zone], "-Iseconds"], env=env, text=True).strip() == TIMES[zone]
        )
