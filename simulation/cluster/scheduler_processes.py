"""Simulated scheduler processes: the `schedulers` port of a master, which runs each process on a host of its own."""

from __future__ import annotations

from ...features.jobs.hosting.runner import SchedulerRunner
from ...features.jobs.shell.cron_schedule import CronSchedule
from ...features.user_actors.supervisor import supervisor_of
from ...protocol.ids import Address, Principal, address
from ...protocol.messages.base import Message
from ...protocol.messages.jobs import SchedulersExited, StartSchedulers, StopSchedulers
from ...protocol.ownership import LOCAL
from ...protocol.ports import Outlet
from ..world.host import Host
from ..world.world import World


class SimSchedulerProcesses:
    """The scheduler processes of the master on `master`. They share its clock, and end with its process."""

    def __init__(self, world: World, master: Host) -> None:
        self.running: dict[str, Host] = {}
        """Token -> the host of the process."""
        self.kills = True
        """False: stopped processes keep running, to test that they are fenced."""
        self._world = world
        self._master = master
        self._started = 0

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if principal == LOCAL and isinstance(message, StartSchedulers):
            self._spawn(sender, message)
        elif principal == LOCAL and isinstance(message, StopSchedulers):
            self._kill(message.token)

    def on_flush(self) -> None:
        """Do nothing: messages are handled as they arrive."""

    def close(self) -> None:
        for token in list(self.running):
            self._kill(token)

    def _spawn(self, sender: Address, message: StartSchedulers) -> None:
        def exited(kind: str) -> None:
            if self.running.pop(message.token, None) is not None:
                self._outlet.send(sender, SchedulersExited(message.token, f"ended: {kind}"))

        self._started += 1
        name, master = f"schedulers{self._started}-of-{self._master.name}", address(self._outlet.node, "master")
        host = self.running[message.token] = self._world.add_host(name, principal=message.principal)
        host.retired, host.restartable, host.when_down, host.skew_us = True, False, exited, self._master.skew_us
        host.spawn(
            "runner", lambda: SchedulerRunner(master, message.token, CronSchedule, {"actors": supervisor_of})
        ).start()

    def _kill(self, token: str) -> None:
        host = self.running.pop(token, None)
        if host is not None and self.kills:
            host.crash()
