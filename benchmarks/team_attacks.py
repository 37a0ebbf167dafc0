"""Measures what one team's largest requests and launches cost another team and the leader's memory.

    python benchmarks/team_attacks.py [ATTACK ...] [--seconds 10]

As `attacks.py`, with one master and an enforced access table. The attacking team has four keys, and sends over two
connections of each. `hoard` launches real tasks of custom executors with the largest labels and data, and acknowledges
nothing; the master's memory must level off near `max_memory_bytes_per_team` (256 MiB). `queries` sends short
requests. The attacks `http-*` go through the gateway, and the other team's calls to it are timed too.
`http-state` hoards, and asks for the state of it all.
"""

from __future__ import annotations

import argparse
import asyncio
import http.client
import itertools
import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import attacks
from costly_clients import PAUSE_S, Speaker
from gateway import SCHEDULER, next_event
from local_cluster import local_cluster, memory_mib, quiet

from mesos_actor.features.gateway.shell.credentials import create_secret
from mesos_actor.features.mesos_api.encoding.media_types import PROTOBUF
from mesos_actor.protocol.ids import ExecutorId, FrameworkId, OfferId, OperationId, Role, TaskId
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.protocol.messages.scheduler import Accept, Offers, Subscribed, Suppress
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, Filters, Launch, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.team_limits import MAX_TASK_LABELS

KEYS = ("eve0", "eve1", "eve2", "eve3")
ROLES = (Role("lab"),)
SMALL = Resources.of(cpus="0.001")
Attack = Callable[[str, str], None]


def _launches(count: int, variables: int) -> Attack:
    command = Command(("true",), env={f"v{number}": "" for number in range(variables)})
    tasks = tuple(Task(TaskId(f"t{number}"), SMALL, command) for number in range(count))

    def attack(where: str, key_dir: str) -> None:
        speaker = Speaker(where, key_dir)
        speaker.subscribe(ROLES)
        framework = next(one.framework_id for one in speaker.hear(60) if isinstance(one, Subscribed))
        speaker.say(Suppress(framework))  # unanswered offers are another attack
        while True:
            speaker.say(Accept(framework, (OfferId("none"),), (Launch(tasks),)))
            for _ in speaker.hear(PAUSE_S):
                pass

    return attack


def hoard(where: str, key_dir: str, tasks_per_offer: int = 50) -> None:
    """Launch tasks with the most labels for executors that never register."""
    speaker, framework, numbers = Speaker(where, key_dir), FrameworkId(""), itertools.count()
    speaker.subscribe(ROLES)
    size, labels = Resources.of(cpus="0.01", mem=32), {f"{number:04}": "x" * 12 for number in range(MAX_TASK_LABELS)}
    executor = ExecutorInfo(ExecutorId("e"), Command(("sleep", "99")), size, data=bytes(10_000))
    while True:
        for message in speaker.hear(1):
            if isinstance(message, Subscribed):
                framework = message.framework_id
            for offer in message.offers if isinstance(message, Offers) else ():
                names = (TaskId(f"t{next(numbers)}") for _ in range(tasks_per_offer))
                tasks = tuple(Task(name, SMALL, executor=executor, labels=labels) for name in names)
                speaker.say(Accept(framework, (offer.offer_id,), (Launch(tasks),), Filters(0)))


def queries(where: str, key_dir: str) -> None:
    """Keep 32 queries of the status unanswered."""
    speaker = Speaker(where, key_dir)
    for _ in range(32):
        speaker.say(Query(OperationId("q"), "status"))
    for _ in speaker.hear(60):
        speaker.say(Query(OperationId("q"), "status"))


def post(where: str, key_dir: str, path: str, body: str, **more: str) -> http.client.HTTPResponse:
    """Send a call with the secret in `key_dir`, on a new connection."""
    headers = {"Authorization": f"Bearer {Path(key_dir, 'secret').read_text()}", "Content-Type": "application/json"}
    connection = http.client.HTTPConnection(where, timeout=600)
    connection.request("POST", path, body, headers | {name.replace("_", "-"): more[name] for name in more})
    if (response := connection.getresponse()).status not in (200, 202, 503):
        sys.exit(f"{path}: {response.status} {response.read()!r}")
    return response


def _http_reconciles(count: int) -> Attack:
    def attack(where: str, key_dir: str) -> None:
        subscribe = {"framework_info": {"user": "", "name": "costly", "role": "lab"}, "suppressed_roles": ["lab"]}
        stream = post(where, key_dir, SCHEDULER, json.dumps({"type": "SUBSCRIBE", "subscribe": subscribe}))
        call = {"type": "RECONCILE", "framework_id": next_event(stream, "SUBSCRIBED")["framework_id"]}
        body = json.dumps(call | {"reconcile": {"tasks": [{"task_id": {"value": f"t{n}"}} for n in range(count)]}})
        threading.Thread(target=lambda: all(iter(stream.read1, b""))).start()
        while True:
            post(where, key_dir, SCHEDULER, body, Mesos_Stream_Id=stream.headers["Mesos-Stream-Id"]).read()

    return attack


def http_state(where: str, key_dir: str) -> None:
    """Hoard, and keep asking for the state in the encoding that takes longest."""
    threading.Thread(target=hoard, args=(where, key_dir, 250)).start()
    while True:
        post(where, key_dir, "/api/v1", '{"type": "GET_STATE"}', Accept=PROTOBUF, Accept_Encoding="gzip").read()


def tell_http_waits(where: str, key_dir: str, seconds: float) -> None:
    """Time calls to the gateway for `seconds`, and print a line."""
    waits_s, over_s = [], time.monotonic() + seconds
    while (began_s := time.monotonic()) < over_s:
        post(where, key_dir, "/api/v1", '{"type": "GET_HEALTH"}').read()
        waits_s.append(time.monotonic() - began_s)
        time.sleep(attacks.ASK_EVERY_S)
    p50, p99 = (attacks.percentile(waits_s, share) * 1e3 for share in (0.5, 0.99))
    print(
        f"    HTTP call {p50:.1f} ms, p99 {p99:.1f} ms, longest {max(waits_s) * 1e3:.0f} ms (of {len(waits_s)})",
        flush=True,
    )


def _with_all_keys(attack: Attack) -> Callable[[attacks.Scene], None]:
    def run(scene: attacks.Scene) -> None:
        where = scene.leader
        for name in KEYS * 2:
            threading.Thread(target=attack, args=(where, scene.key_dir.replace(KEYS[0], name))).start()
        threading.Event().wait()

    return run


ATTACKS = {
    "many-tasks": _launches(10_000, 0),
    "large-tasks": _launches(4, 200_000),
    "hoard": hoard,
    "queries": queries,
    "http-small": _http_reconciles(100),
    "http-large": _http_reconciles(10_000),
    "http-state": http_state,
}


def attacked(name: str, seconds: float) -> bool:
    """Measure one attack on a new cluster, where the team is not paused yet. Returns whether the master survived."""
    is_http = name.startswith("http-")
    with local_cluster(options=("--http", "on") if is_http else ()) as cluster, ProcessPoolExecutor(1) as pool:
        cluster.add_agent("agent", "cpus:16;mem:8192;disk:4096")
        alice, eve, *_ = (attacks.client_key(cluster, key) for key in ("alice", *KEYS))
        for team, members, roles in (("@ads", "alice", "ads,*"), ("@lab", ",".join(KEYS), "lab")):
            rule = (team, "--members", members, "--roles", roles, "--users", ":agent")
            where = ("--masters", cluster.masters, "--key-dir", cluster.key_dir)
            command = (sys.executable, "-m", "mesos_actor", "access", "set", *rule, *where)
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        for key in ("alice", *KEYS) if is_http else ():
            Path(alice.removesuffix("alice") + key, "secret").write_text(
                create_secret(cluster.key_dir / "authorized", key)
            )
        alone = asyncio.run(attacks.measure(cluster, alice, min(3, seconds)))
        attacks.tell("alone", alone)
        print(f"    memory of a master {memory_mib(cluster.pids['master'], 'Rss'):.0f} MiB", flush=True)
        scene = attacks.Scene(cluster.masters, eve)
        if is_http:
            tell_http_waits(cluster.masters, alice, min(3, seconds))
        probe = pool.submit(tell_http_waits, cluster.masters, alice, seconds) if is_http else None
        has_survived = attacks.attacked(cluster, name, scene, alice, seconds, alone)
        if probe is not None:
            probe.result()
        return has_survived


def main() -> int:
    parser = argparse.ArgumentParser(description="What a team notices of another's attack on the leader.")
    parser.add_argument("attacks", nargs="*", metavar="ATTACK", help=f"of {', '.join(ATTACKS)} (default: all)")
    parser.add_argument("--seconds", type=float, default=10.0, help="for each measurement (default 10)")
    options = parser.parse_args()
    if unknown := set(options.attacks) - set(ATTACKS):
        parser.error(f"{', '.join(sorted(unknown))}: no such attack; give some of {', '.join(ATTACKS)}")
    attacks.ATTACKS |= {name: _with_all_keys(attack) for name, attack in ATTACKS.items()}
    print(quiet())
    calm = [attacked(name, options.seconds) for name in options.attacks or ATTACKS]
    return 0 if all(calm) else 1


if __name__ == "__main__":
    sys.exit(main())
