"""Keeps the state of each started container on disk, so that an agent can restart while Docker Engine is away.

The engine stays the authority. If the files may lack a started container, the agent waits for the engine instead.
"""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from mesos_actor.isolation.docker.processes import is_in_container, runs_in_container
from mesos_actor.isolation.docker.relay import RELAYS_DIRECTORY, REPORT_SUFFIX, STATE_SUFFIX, report_path
from mesos_actor.isolation.docker.spec import EngineState

COMPLETE_MARKER = "docker_states_saved"
"""The name of a file that exists once the containers of earlier agents are saved too."""


class SavedState(msgspec.Struct, frozen=True):
    """The state of a container as Docker Engine last reported it, saved on disk."""

    state: EngineState
    was_visible: bool
    """Whether the agent could see the container's process."""

    def has_ended(self) -> bool:
        """Whether the container is known to have ended by now."""
        is_gone = self.was_visible and not runs_in_container(self.state.pid, self.state.engine_id)
        return is_gone or self.state.has_ended


def _path_of(work_dir: Path, name: str) -> Path:
    return report_path(work_dir, name).with_suffix(STATE_SUFFIX)


def save_state(work_dir: Path, name: str, state: EngineState) -> None:
    """Save the state of the container with `name` in the engine. Raises OSError."""
    saved = SavedState(state, is_in_container(state.pid, state.engine_id))
    _path_of(work_dir, name).write_bytes(msgspec.json.encode(saved))


def save_all_states(work_dir: Path, states: Mapping[str, EngineState]) -> None:
    """Save all of the agent's containers, which are given by their names in the engine."""
    marker = work_dir / COMPLETE_MARKER
    with suppress(OSError):  # without the marker, the next agent waits for the engine
        marker.unlink(missing_ok=True)
        for name, state in states.items():
            save_state(work_dir, name, state)
        marker.touch()


def load_states(work_dir: Path) -> list[SavedState] | None:
    """Return all containers that may have started; None if only the engine can tell."""
    try:
        if not (work_dir / COMPLETE_MARKER).exists():
            return None
        # A relay's report is created before the container starts, and so reveals a state that was not saved.
        paths = (work_dir / RELAYS_DIRECTORY).iterdir()
        names = {path.stem for path in paths if path.suffix in (REPORT_SUFFIX, STATE_SUFFIX)}
        return [msgspec.json.decode(_path_of(work_dir, name).read_bytes(), type=SavedState) for name in names]
    except OSError, msgspec.DecodeError:
        return None
