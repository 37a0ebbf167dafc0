"""The hint for a file that a command names and its task will not have."""

from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.job_client.shell.admitting.advice import unsent_file
from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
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
