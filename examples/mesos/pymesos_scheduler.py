"""A scheduler on pymesos: `pymesos_scheduler.py MASTER TASKS COMMAND`. Prints the states that each task had.

Credentials are taken from MESOS_PRINCIPAL and MESOS_SECRET, if set.
"""

import getpass
import json
import os
import sys
import threading
import uuid

from addict import Dict
from pymesos import MesosSchedulerDriver, Scheduler

AMOUNTS = {"cpus": 0.1, "mem": 8}
ENDS = ("TASK_FINISHED", "TASK_FAILED", "TASK_KILLED", "TASK_LOST", "TASK_ERROR")


class Launcher(Scheduler):
    def __init__(self, tasks, command):
        self.left, self.command = tasks, command
        self.states, self.unfinished = {}, set()
        self.over = threading.Event()

    def resourceOffers(self, driver, offers):
        for offer in offers:
            free = {r.name: r.scalar.value for r in offer.resources}
            fitting = min(int(free.get(name, 0) / amount) for name, amount in AMOUNTS.items())
            tasks = [self.task(offer) for _ in range(min(self.left, fitting))]
            self.left -= len(tasks)
            self.unfinished.update(task.task_id.value for task in tasks)
            driver.launchTasks(offer.id, tasks, Dict(refuse_seconds=0 if self.left else 60))

    def task(self, offer):
        return Dict(
            task_id=Dict(value=str(uuid.uuid4())),
            agent_id=offer.agent_id,
            name="task",
            command=Dict(value=self.command),
            resources=[Dict(name=name, type="SCALAR", scalar=Dict(value=value)) for name, value in AMOUNTS.items()],
        )

    def statusUpdate(self, driver, update):
        self.states.setdefault(update.task_id.value, []).append(update.state)
        if update.state == "TASK_LOST" and update.task_id.value in self.unfinished:
            self.left += 1  # its offer was rescinded, say, or the leader died
            driver.reviveOffers()
        if update.state in ENDS:
            self.unfinished.discard(update.task_id.value)
        if not self.left and not self.unfinished:
            self.over.set()


master, tasks, command = sys.argv[1:]
launcher = Launcher(int(tasks), command)
framework = Dict(user=getpass.getuser(), name="pymesos", hostname="here")
principal, secret = os.environ.get("MESOS_PRINCIPAL"), os.environ.get("MESOS_SECRET")
driver = MesosSchedulerDriver(launcher, framework, master, use_addict=True, principal=principal, secret=secret)
driver.start()
launcher.over.wait()
print(json.dumps(sorted(launcher.states.values())))
driver.stop()
driver.join()  # its thread sends TEARDOWN
