"""The hint for a file that a command names and its task will not have."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.job_client.shell.advice import unsent_file, warn_of_missing_mpi
from mesos_actor.features.job_client.shell.local_files import with_local_files
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec


@pytest.mark.parametrize(
    ("fields", "sent"),
    [
        ({"command": ["python3", "src/a.py"]}, "src"),
        ({"command": ["./b.sh"]}, "b.sh"),
        ({"shell": "sh b.sh --fast"}, "b.sh"),
        ({"command": ["python3", "src/a.py"], "uris": ["src"]}, ""),
        ({"command": ["./b.sh"], "uris": ["https://example.org/b.sh#executable"]}, ""),
        ({"command": ["./b.sh"], "cwd": "/srv"}, ""),
        ({"command": ["/bin/sh", "src", "missing.sh", "", "x" * 5_000]}, ""),
        ({"shell": "echo > b.sh"}, ""),
    ],
)
def test_only_a_file_that_the_task_lacks_gets_the_hint(
    fields: dict[str, Any], sent: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("src").mkdir()
    Path("src/a.py").touch()
    Path("b.sh").touch()

    text = unsent_file(service_spec(with_local_files({"name": "web", **fields})), by_options=False)

    assert f'uris = ["{sent}"]' in text if sent else text == ""


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"container": {"image": "debian"}}, "it runs in an image"),
        ({"limits": {"pids": 1}}, "its limit 'pids' is below 8"),
        ({"rlimits": {"nofile": 8}}, "its limit 'nofile' is below 16"),
        ({"limits": {"pids": "none"}}, ""),
        ({"container": {"image": "debian"}, "env": {"MESOS_ACTOR_MPI": "none"}}, ""),
        ({"container": {"image": "debian"}, "gang": False}, ""),
    ],
)
def test_a_gang_is_told_why_it_forms_no_mpi_world(
    fields: dict[str, object], cause: str, caplog: pytest.LogCaptureFixture
) -> None:
    group = {"name": "ranks", "command": ["solver"], "gang": True, "instances": 2, **fields}

    warn_of_missing_mpi(batch_spec({"name": "job", "task": [group]}).task)

    _, _, explanation = caplog.text.partition("because ")
    assert explanation.partition(";")[0] == cause
