"""Gives a container with an image the driver of its GPUs: the files, variables and hooks that their CDI files name."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from mesos_actor.isolation.devices import cdi
from mesos_actor.isolation.devices.discovery import Gpu
from mesos_actor.isolation.pipeline.isolator import IsolatorError

HOOK = "createContainer"
"""The kind of CDI hook that is run, which is the kind that nvidia-ctk writes."""
HOOK_TIMEOUT_S = 60
"""The timeout of a hook that states none."""


def driver_variables(gpus: Sequence[Gpu]) -> dict[str, str]:
    return _parse_variables(variable for edits in _edits_of(gpus) for variable in edits.env)


def driver_fields(gpus: Sequence[Gpu], bundle: Path) -> dict[str, Any]:
    """The fields for confinement/entry.py. `bundle` is an empty directory. Raises IsolatorError."""
    nodes = {node.path for gpu in gpus for node in gpu.devices}
    mounts = {}
    hooks = {}
    for edits, file in _edits_of(gpus).items():
        for mount in edits.mounts:
            if mount.container_path not in nodes:
                mounts[mount.container_path] = _mount_fields(mount, file)
        for hook in edits.hooks:
            hooks[hook] = _hook_fields(hook, file)

    fields = {
        "driver_mounts": [mounts[target] for target in sorted(mounts)],  # parents first
        "hooks": {"bundle": str(bundle), "programs": list(hooks.values())} if hooks else None,
        "warning": "; ".join(sorted({gpu.warning for gpu in gpus if gpu.warning})),
    }
    return {name: value for name, value in fields.items() if value}


def _edits_of(gpus: Sequence[Gpu]) -> dict[cdi.Edits, str]:
    """The distinct edits in their order, each with its file."""
    devices = [gpu.description for gpu in gpus if gpu.description]
    return {edits: device.file for device in devices for edits in (device.common, device.own)}


def _parse_variables(variables: Iterable[str]) -> dict[str, str]:
    return dict(variable.split("=", 1) for variable in variables)


def _mount_fields(mount: cdi.Mount, file: str) -> dict[str, Any]:
    if mount.type not in ("", "bind", "none"):
        raise IsolatorError("spawn", f"gpus: {file} has a mount of the type {mount.type!r}; use only bind mounts there")
    if not Path(mount.host_path).exists():
        text = f"gpus: {file} names {mount.host_path}, which is missing; generate that file anew for this driver"
        raise IsolatorError("spawn", text)
    return {"source": mount.host_path, "target": mount.container_path, "read_only": "ro" in mount.options}


def _hook_fields(hook: cdi.Hook, file: str) -> dict[str, Any]:
    if hook.hook_name != HOOK:
        raise IsolatorError("spawn", f"gpus: {file} has a hook of the kind {hook.hook_name!r}; use only {HOOK} there")
    return {
        "path": hook.path,
        "args": list(hook.args or (hook.path,)),
        "env": _parse_variables(hook.env),
        "timeout_s": hook.timeout_s or HOOK_TIMEOUT_S,
    }
