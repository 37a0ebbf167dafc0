"""A scheduler on pymesos that gets over a bad day. It prints the ids of its finished tasks as JSON.

Usage: mesos_framework.py NAME MASTER,... TASKS COMMAND, with credentials in MESOS_PRINCIPAL and MESOS_SECRET.

Unlike examples/mesos/pymesos_scheduler.py, it does what Apache Mesos asks of a framework in production: it reconciles
its tasks, and goes to another master when the heartbeats end. It does not tell the cluster how large its tasks are.
"""

import itertools
import json
import os
import sys
import threading
import time
from collections.abc import Callable
from http.client import HTTPException
from typing import Any

from pymesos import MesosSchedulerDriver

AMOUNTS = {"cpus": 2, "mem": 64}
"""A full cluster frees one cpu at a time, so capacity must gather for such a task."""
FAILOVER_S = 300
SILENCE_S = 40
"""A master sends a heartbeat every 15 s."""
LIVE_STATES = ("TASK_STAGING", "TASK_STARTING", "TASK_RUNNING", "TASK_KILLING")


def send(call: Callable[..., object], *arguments: object) -> None:
    """pymesos gives up if a callback raises. A lost call is made up for at the next heartbeat, or by the master."""
    try:
        call(*arguments)
    except (OSError, HTTPException, RuntimeError) as error:
        print(f"{call.__name__}: {error}", file=sys.stderr)


def fits(offer: Any) -> bool:
    free = {resource["name"]: resource["scalar"]["value"] for resource in offer["resources"] if "scalar" in resource}
    return all(free.get(name, 0) >= amount for name, amount in AMOUNTS.items())


class Launcher:
    """The driver's thread calls the methods, under the names that pymesos gives them."""

    def __init__(self, name: str, count: int, command: str) -> None:
        self.finished: list[str] = []
        self.failure = ""
        self.heard_s = time.monotonic()
        self.is_over = threading.Event()
        self._count = count
        self._command = command
        self._live: set[str] = set()
        self._ids = (f"{name}.{number}" for number in itertools.count())

    def _count_waiting(self) -> int:
        return self._count - len(self.finished) - len(self._live)

    def _steer_offers(self, driver: Any) -> None:
        send(driver.reviveOffers if self._count_waiting() else driver.suppressOffers)

    def _make_task(self, offer: Any) -> dict[str, object]:
        task_id = next(self._ids)
        self._live.add(task_id)
        resources = [{"name": name, "type": "SCALAR", "scalar": {"value": value}} for name, value in AMOUNTS.items()]
        return {
            "name": task_id,
            "task_id": {"value": task_id},
            "agent_id": offer["agent_id"],
            "command": {"value": self._command},
            "resources": resources,
        }

    def resourceOffers(self, driver: Any, offers: list[Any]) -> None:
        for offer in offers:
            if self._count_waiting() and fits(offer):
                send(driver.launchTasks, offer["id"], [self._make_task(offer)])
            else:
                send(driver.declineOffer, offer["id"])
        if not self._count_waiting():
            self._steer_offers(driver)

    def statusUpdate(self, driver: Any, update: Any) -> None:
        send(driver.acknowledgeStatusUpdate, update)
        task_id = update["task_id"]["value"]
        if update["state"] in LIVE_STATES or task_id not in self._live:
            return

        self._live.remove(task_id)
        report = f"{task_id}: {update['state']}: {update.get('message')}"
        if update["state"] == "TASK_FINISHED":
            self.finished.append(task_id)
        elif update["state"] == "TASK_ERROR":
            self.error(driver, report)
        else:  # an incident has ended the task, and another takes its place
            print(report, file=sys.stderr)
            self._steer_offers(driver)

        if len(self.finished) == self._count:
            self.is_over.set()

    def processHeartBeat(self, driver: Any) -> None:
        self.heard_s = time.monotonic()
        self._steer_offers(driver)
        if self._live:
            send(driver.reconcileTasks, [{"task_id": {"value": task_id}} for task_id in self._live])

    def error(self, _driver: Any, message: str) -> None:
        self.failure = message
        self.is_over.set()

    def _ignore(self, *_arguments: object) -> None:
        """Status updates tell all that this scheduler needs."""

    registered = reregistered = disconnected = offerRescinded = slaveLost = executorLost = _ignore
    inverseOffers = inverseOfferRescinded = _ignore


def main(name: str, addresses: str, count: str, command: str) -> None:
    launcher = Launcher(name, int(count), command)
    masters = itertools.cycle(addresses.split(","))
    framework = {"name": name, "user": "", "failover_timeout": FAILOVER_S}  # no user: that of the team
    credentials = {"principal": os.environ["MESOS_PRINCIPAL"], "secret": os.environ["MESOS_SECRET"]}
    driver = MesosSchedulerDriver(launcher, framework, next(masters), implicit_acknowledgements=False, **credentials)
    driver.start()

    while not launcher.is_over.wait(1):
        # A master that loses its power closes no connection, and pymesos would wait for ever.
        if time.monotonic() - launcher.heard_s > SILENCE_S:
            driver.change_master(next(masters))
            launcher.heard_s = time.monotonic()

    driver.stop()
    driver.join()  # its thread sends TEARDOWN
    if launcher.failure:
        sys.exit(launcher.failure)
    print(json.dumps(launcher.finished))


if __name__ == "__main__":
    main(*sys.argv[1:])
