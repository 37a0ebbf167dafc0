"""How an ephemeral agent learns of its host's end."""

from pathlib import Path

import pytest

from mesos_actor.apps.daemon.ephemeral import find_end_us
from mesos_actor.apps.daemon.notices import find_metadata_url, read_spot_notice
from tests.cluster.spot_metadata import serve_metadata


def test_only_a_valid_spot_notice_counts() -> None:
    with serve_metadata() as metadata:
        assert read_spot_notice(metadata.url) is None
        metadata.give_notice(1_800_000_000)
        assert read_spot_notice(metadata.url) == 1_800_000_000

        for nonsense in ("<html>", "[]", "{}", '{"time": "soon"}'):
            metadata.notice = nonsense
            with pytest.raises(OSError, match="makes no sense"):
                read_spot_notice(metadata.url)


def test_only_a_host_of_ec2_asks_for_notices(tmp_path: Path) -> None:
    assert not find_metadata_url({}, tmp_path)

    (tmp_path / "sys/class/dmi/id").mkdir(parents=True)
    (tmp_path / "sys/class/dmi/id/sys_vendor").write_text("Amazon EC2\n")
    assert find_metadata_url({}, tmp_path) == "http://169.254.169.254"
    assert not find_metadata_url({"AWS_EC2_METADATA_DISABLED": "True"}, tmp_path)


def test_an_older_slurm_is_asked_for_the_jobs_end(tmp_path: Path) -> None:
    env = {"PATH": str(tmp_path), "SLURM_JOB_ID": "7"}
    assert find_end_us(None, env) == 0

    (tmp_path / "squeue").write_text("#!/bin/sh\necho 8 NONE; echo 7 1000\n")
    (tmp_path / "squeue").chmod(0o755)
    assert find_end_us(3_600, env) == 1_000_000_000
    assert find_end_us(None, env | {"SLURM_JOB_ID": "8"}) == 0
