"""Detects that the agent's helper processes no longer start, as when an upgrade of the system has replaced Python."""

import os
import subprocess
import sys
from pathlib import Path

import msgspec

from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.health import PYTHON
from mesos_actor.runtime.own_python import own_python

TIMEOUT_S = 60
"""The timeout of the trial process."""
_PROGRAM = "import os, sys; os.stat(sys.argv[1]); sys.path += sys.argv[2:]; import ctypes, msgspec, socket"
"""The trial program. It needs what the helpers need: our own files, and modules that were compiled for this version of
Python.
"""


class InterpreterCheck:
    """A built-in health check of whether the agent can still start Python processes. It starts a process only after the
    installation has changed, until such a process succeeds.
    """

    def __init__(self, python: str = sys.executable) -> None:
        self._python = python
        self._paths = (python, os.__file__, msgspec.__file__, __file__)
        self._working_versions = self._read_versions()

    def __call__(self) -> ReportCondition:
        """Return the condition `python`, with an empty text if helpers start. May block."""
        versions = self._read_versions()
        error = "" if versions == self._working_versions else self._try_helper()
        if error:
            text = f"the agent's Python, {self._python}, was changed, and its helper processes do not start: {error}"
            return ReportCondition(PYTHON, text, blocks_launches=True)

        self._working_versions = versions
        return ReportCondition(PYTHON)

    def _read_versions(self) -> list[str]:
        return [_version_of(path) for path in self._paths]

    def _try_helper(self) -> str:
        command, env = own_python("-c", _PROGRAM, __file__, *filter(None, sys.path))
        command[0] = self._python
        try:
            ended = subprocess.run(command, env=env, input=b"", capture_output=True, timeout=TIMEOUT_S, check=False)
        except OSError as error:
            return str(error.strerror)
        except subprocess.TimeoutExpired:
            return f"no answer within {TIMEOUT_S} s"
        if ended.returncode == 0:
            return ""

        lines = ended.stderr.decode(errors="replace").splitlines()
        return next((line for line in reversed(lines) if "error" in line.lower()), f"exit status {ended.returncode}")


def _version_of(path: str) -> str:
    try:
        found = Path(path).stat()
    except OSError as error:
        return str(error.strerror)
    return f"{found.st_ino}:{found.st_ctime_ns}"
