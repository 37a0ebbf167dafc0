"""A scheduler on avmesos: `avmesos_scheduler.py MASTER COMMAND`. Prints the states that its task went through."""

import getpass
import json
import os
import sys
import threading
import time

from avmesos.client import MesosClient

master, command = sys.argv[1:]
client = MesosClient(mesos_urls=[f"http://{master}"], frameworkName="avmesos", frameworkUser=getpass.getuser())
states = []


def keep_events_coming(driver):
    """avmesos handles an event only when the next one arrives, which may be a heartbeat 15 s later. Each question
    about a task that does not exist brings one."""
    while True:
        driver.reconcile([{"task_id": {"value": "nothing"}}])
        time.sleep(0.2)


def on_subscribed(driver):
    threading.Thread(target=keep_events_coming, args=(driver,), daemon=True).start()


def on_offers(offers):
    for number, offer in enumerate(offers):
        if states or number:
            offer.decline()
            continue
        states.append("accepted")
        task = {
            "name": "task",
            "task_id": {"value": "task"},
            "agent_id": {"value": offer.get_offer()["agent_id"]["value"]},
            "resources": [
                {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}},
                {"name": "mem", "type": "SCALAR", "scalar": {"value": 8}},
            ],
            "command": {"value": command},
        }
        offer.accept([task])


def on_update(update):
    if update["status"]["task_id"]["value"] != "task":
        return
    states.append(update["status"]["state"])
    if states[-1] not in ("TASK_STARTING", "TASK_RUNNING"):
        print(json.dumps(states), flush=True)
        os._exit(0)


client.on(MesosClient.SUBSCRIBED, on_subscribed)
client.on(MesosClient.OFFERS, on_offers)
client.on(MesosClient.UPDATE, on_update)
client.register()
