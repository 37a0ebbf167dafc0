"""The port `settings`: reads the configuration again on SIGHUP or `mesos-actor reload`, and applies what can change
while the process runs. An invalid file changes nothing."""

from collections.abc import Callable, Mapping
from typing import Any, Literal

import msgspec

from mesos_actor.actors.live_settings import LIVE
from mesos_actor.apps.daemon.start_config import StartConfig
from mesos_actor.protocol.audit import served
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, Principal, local, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.reload import ApplySettings, KeysChanged, ReloadSettings
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.config_values import without_password

ACCEPTS: Mapping[type[Message], Sender] = {ReloadSettings: Sender.KEY_HOLDER}
"""The messages that the port accepts, each with who may send it."""

_OF_PORTS = {
    "master": (
        *("disk_low_bytes", "history_max_age_ms", "history_max_bytes", "results_max_age_ms", "results_max_bytes"),
        *("election_timeout_ms", "max_backups"),
    ),
    "agent": (
        *("disk_low_bytes", "fetcher_cache_bytes", "fetcher_stall_timeout_ms", "leave_timeout_ms"),
        *("output_file_bytes", "output_files"),
    ),
}
"""The settings that the process passes to its ports in `on_change`."""
RELOADED = frozenset(
    {"log_level", *(f"{table}.{field}" for table in LIVE for field in (*LIVE[table], *_OF_PORTS[table]))}
)
"""The settings that a reload applies."""
SWITCHES = ("master.history_max_age_ms", "agent.oversubscription_permille")
"""The reloadable settings whose value 0 leaves out a part of the process. A change from or to 0 needs a restart."""
_AT_START = "containerizers get it once, at their start"
_OF_HEALTH_CHECK = "it is read together with health_check, at the start"
FIXED = {
    "agent.container_pids_limit": _AT_START,
    "agent.disk_watch_interval_ms": _AT_START,
    "agent.home_max_bytes": _AT_START,
    "agent.images_max_bytes": _AT_START,
    "agent.max_reused_containers": _AT_START,
    "agent.env": "the agent reads it once, at its start",
    "agent.health_check_interval_ms": _OF_HEALTH_CHECK,
    "agent.health_check_timeout_ms": _OF_HEALTH_CHECK,
    "agent.orphan_timeout_ms": "an ephemeral agent reads it once, at its start",
}
"""The settings of `[master]` and `[agent]` that a reload cannot apply, each with the reason why it needs a restart."""
FIRST_START = ("initialize", "replace", "join", "moved")
"""Settings for one start, which a reload ignores."""


class Change(msgspec.Struct, frozen=True):
    """A setting whose value in the file is not the running one."""

    setting: str
    old: str
    new: str
    result: Literal["applied", "needs restart", "overridden"]
    text: str = ""


def changes(running: StartConfig, read: StartConfig, role: str) -> list[Change]:
    """Compare the settings that a process in `role` uses."""
    old = running.values(role)
    new = read.values(role)
    found = [
        Change(name, shown_value(old[name]), shown_value(value), *_result(name, old[name], value))
        for name, value in new.items()
        if value != old[name] and name not in FIRST_START
    ]
    for name, in_file in read.overridden.items():
        if name in old:
            source = f"{read.sources[name]} overrides the file"
            found.append(Change(name, shown_value(old[name]), shown_value(in_file), "overridden", source))
    return found


def _result(name: str, old: object, new: object) -> tuple[Literal["applied", "needs restart"], str]:
    if name in SWITCHES and not (old and new):
        return "needs restart", "only a restart turns it on or off"
    return ("applied", "") if name in RELOADED else ("needs restart", FIXED.get(name, ""))


def shown_value(value: Any) -> str:
    """Return a setting's value as an option or a variable would give it."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, dict):  # the address of a proxy may hold a password
        return ",".join(f"{name}=…" for name in value)
    if isinstance(value, tuple) and all(isinstance(item, str) for item in value):
        return ",".join(value)
    return "" if value is None else without_password(str(value))


class SettingsPort(BasePort):
    """The port that reloads a daemon's settings, and holds the running ones in `config`. `load` reads them again and
    raises ConfigError. `on_change` gets the running settings after a reload has changed some.
    """

    def __init__(
        self, config: StartConfig, role: str, load: Callable[[], StartConfig], on_change: Callable[[StartConfig], None]
    ) -> None:
        self.config = config
        self._role = role
        self._load = load
        self._on_change = on_change

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not isinstance(message, ReloadSettings):
            self._outlet.log("unexpected_message", level="warning", kind=type(message).__name__, sender=sender)
            return
        if not may_send(ACCEPTS, principal, message):
            answer = OperationResult(
                message.operation_id, ok=False, reason="forbidden", text="a reload needs the cluster's key"
            )
        elif isinstance(result := self.reload(principal, node_of(sender)), str):
            answer = OperationResult(message.operation_id, ok=False, reason="invalid", text=result)
        else:
            answer = OperationResult(message.operation_id, ok=True, data=msgspec.json.encode(result))
        self._outlet.send(sender, answer, cause)

    def reload(self, by: str, node: str = "") -> list[Change] | str:
        """Reload and log the result. Returns the differences, or why nothing was changed. `by` is the principal that
        asked from `node`, or the name of a signal."""
        try:
            read = self._load()
        except ConfigError as error:
            self._outlet.log("reload_refused", level="error", by=by, text=f"{error}; the running settings stay")
            self._audit(by, node, [], f"invalid: {error}")
            return str(error)
        found = changes(self.config, read, self._role)
        self._apply(
            {change.setting: read.values(self._role)[change.setting] for change in found if change.result == "applied"}
        )
        for change in found:
            level = "info" if change.result == "applied" else "warning"
            event = f"setting_{change.result.replace(' ', '_')}"
            self._outlet.log(event, level=level, setting=change.setting, old=change.old, new=change.new)
        self._outlet.log("reloaded", by=by, differences=len(found))
        self._audit(by, node, found)
        return found

    def keys_changed(self, only_authorized: bool = False) -> None:
        """Tell the master that the key directory has changed."""
        self._outlet.send(local("master"), KeysChanged(only_authorized))

    def _audit(self, by: str, node: str, found: list[Change], refusal: str = "") -> None:
        if self._role != "agent":
            applied = "".join(f" {change.setting}={change.new}" for change in found if change.result == "applied")
            text = f"ReloadSettings master={self._outlet.node.removeprefix('tcp://')}{applied}"
            self._outlet.send(local("master"), served(by if node else LOCAL, node or by, text, refusal))

    def _apply(self, values: dict[str, Any]) -> None:
        tables: dict[str, dict[str, Any]] = {"": {}, "master": {}, "agent": {}}
        for name, value in values.items():
            table, _, field = name.rpartition(".")
            tables[table][field] = value
        master = msgspec.structs.replace(self.config.master, **tables["master"])
        agent = self.config.agent | tables["agent"]
        self.config = msgspec.structs.replace(self.config, master=master, agent=agent, **tables[""])
        for actor, fields in LIVE.items():
            if pairs := tuple(pair for pair in tables[actor].items() if pair[0] in fields):
                self._outlet.send(local(actor), ApplySettings(pairs))
        if values:
            self._on_change(self.config)
