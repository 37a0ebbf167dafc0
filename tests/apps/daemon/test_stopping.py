"""`stop` goes on to the tasks only when the daemon has let go of the work directory."""

import os
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from mesos_actor.apps.daemon import stopping
from mesos_actor.runtime.store import lock_directory
from tests.isolation.last_thread import WITHOUT_MAIN_THREAD


def test_a_daemon_has_exited_only_when_its_last_thread_has_released_the_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = lock_directory(tmp_path / "lock")
    with Popen(WITHOUT_MAIN_THREAD, stdout=PIPE, pass_fds=[lock]) as daemon:
        os.close(lock)
        try:
            assert daemon.stdout is not None and daemon.stdout.readline()
            with monkeypatch.context() as impatient:
                impatient.setattr(stopping, "PATIENCE_S", 0)
                assert not stopping.has_exited(daemon.pid)
        finally:
            daemon.kill()

        assert stopping.has_exited(daemon.pid)
        os.close(lock_directory(tmp_path / "lock"))
