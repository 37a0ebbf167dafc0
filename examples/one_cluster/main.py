"""Runs a shop's storage, order stream, forecast batch and Prefect flow on one cluster, and draws who used what."""

import argparse
import json
import os
import random
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import picture
import shop
from redis import Redis
from stream import Consumers

from mesos_actor import Commands
from mesos_actor.testing import LocalCluster

HERE = Path(__file__).resolve().parent
AGENTS, AGENT_CPUS = 2, 2
SUPPLIERS = 6
WAVE_ORDERS = 4_000
WAVES_AT = (4, 28)
"""A wave of orders arrives when this many forecasts are done."""
LIMIT_S = 900
POLL_S = 0.25


def cli(command: str, stdin: str = "") -> str:
    """Run `mesos-actor COMMAND` in this directory, and return its output. Exits if it fails."""
    ended = subprocess.run(
        ["mesos-actor", *shlex.split(command)], cwd=HERE, input=stdin, text=True, capture_output=True, check=False
    )
    if ended.returncode:
        sys.exit(f"mesos-actor {command}: status {ended.returncode}\n{ended.stdout}{ended.stderr}")
    return ended.stdout.strip()


def step(command: str, stdin: str = "") -> str:
    """Like `cli`, and shows the command."""
    print(f"$ mesos-actor {command}", flush=True)
    return cli(command, stdin)


def start_service(name: str) -> str:
    """Returns the service's address once it is ready."""
    step(f"apply {name}.toml --wait")
    return str(json.loads(cli(f"endpoints {name} --json"))[0]["address"])


def submit(program: str, role: str, options: str) -> str:
    """Returns the id of the batch."""
    files = f"--uri {program}.py --uri shop.py --secret password"
    return step(f"submit --name {program} --role {role} --cpus 0.5 {files} {options} -- python {program}.py")


def upload_price_lists(storage: Any, chance: random.Random) -> dict[str, str]:
    """Play the suppliers. Returns the costs that the flow should find."""
    costs: dict[int, int] = {}
    for supplier in range(SUPPLIERS):
        currency = list(shop.EUROS)[supplier % len(shop.EUROS)]
        lines = ["product,price,currency"]
        for product in range(shop.PRODUCTS):
            price = chance.randint(5, 50) if (product + supplier) % 5 else 0
            lines.append(f"{product},{price or ''},{currency}")
            if price:
                costs[product] = min(round(price * shop.EUROS[currency] * 100), costs.get(product, sys.maxsize))
        storage.set(f"{shop.PRICE_LISTS}{supplier}", "\n".join(lines))
    return {str(product): str(cents) for product, cents in costs.items()}


def send_orders(storage: Any, chance: random.Random) -> int:
    """Play the customers. Returns the units that they have ordered."""
    first, total = storage.xlen(shop.ORDERS), 0
    with storage.pipeline() as pipeline:
        for number in range(first, first + WAVE_ORDERS):
            order = {"number": number, "product": chance.randrange(shop.PRODUCTS), "units": chance.randint(1, 3)}
            pipeline.xadd(shop.ORDERS, order)
            total += order["units"]
        pipeline.execute()
    return total


def serve_orders(storage: Any, consumers: Consumers, chance: random.Random, batch: str) -> int:
    """Send the waves of orders and scale the consumers, until the batch fails, or is done and no order waits. Returns
    the units that were ordered."""
    waves, units, shown_s = list(WAVES_AT), 0, 0.0
    batch_end = subprocess.Popen(["mesos-actor", "wait", batch], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    while not batch_end.poll():
        forecasts = storage.hlen(shop.FORECASTS)
        if waves and forecasts >= waves[0]:
            del waves[0]
            units += send_orders(storage, chance)
        (group,) = storage.xinfo_groups(shop.ORDERS)
        backlog = storage.xlen(shop.ORDERS) - (group["entries-read"] or 0) + group["pending"]
        consumers.scale(backlog)
        if forecasts == shop.PRODUCTS and not waves and not backlog:
            break
        if time.monotonic() > shown_s + 5:
            shown_s = time.monotonic()
            print(f"  {forecasts} of {shop.PRODUCTS} forecasts, {backlog} orders wait", flush=True)
        time.sleep(POLL_S)
    batch_end.wait()
    return units


def run_shop(cluster: LocalCluster) -> None:
    """Run the four workloads to their end. Exits if a result is wrong."""
    password, chance = secrets.token_hex(), random.Random(0)
    step("secret set password --role shop", password)
    address = start_service("storage")
    storage: Any = Redis.from_url(f"redis://:{password}@{address}", decode_responses=True)
    storage.xgroup_create(shop.ORDERS, shop.CONSUMERS, id="0", mkstream=True)
    costs = upload_price_lists(storage, chance)
    api = f"--env PREFECT_API_URL=http://{start_service('prefect')}/api"
    with Commands(name="orders", role="shop/stream") as commands:
        consumers = Consumers(commands, address)
        consumers.scale(0)
        access = (
            f"--env MESOS_ACTOR_MASTERS={cluster.masters} --env MESOS_ACTOR_KEY_DIR={shlex.quote(str(cluster.key_dir))}"
        )
        flow = submit("flow", "shop/flow", f"--mem 512 --env STORAGE={address} {api} {access}")
        batch = submit("forecast", "shop/batch", f"--instances {shop.PRODUCTS} --env STORAGE={address}")
        units = serve_orders(storage, consumers, chance, batch)
        step(f"wait {batch}")
        step(f"wait {flow}")
    sold = sum(int(one) for product in range(shop.PRODUCTS) for one in storage.hvals(shop.sales_key(product)))
    if sold != units:
        sys.exit(f"the stream recorded {sold} units, but {units} were ordered")
    if storage.hgetall(shop.COSTS) != costs:
        sys.exit(f"the flow stored {storage.hgetall(shop.COSTS)}, but the lowest prices are {costs}")
    print(f"correct: {sold} units sold in {storage.xlen(shop.ORDERS)} orders, and {len(costs)} lowest prices")
    step("service remove prefect")
    step("service remove storage")


def ended_tasks(cluster: LocalCluster) -> list[dict[str, Any]]:
    """Return the history's rows, once it has the end of every task."""
    command = "history --limit 0 --json"
    cluster.until(lambda: all(row["ended_us"] for row in json.loads(cli(command))))
    rows: list[dict[str, Any]] = json.loads(step(command))
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--picture", type=Path, default=Path("one-cluster.png"), help="where to save the picture")
    path = parser.parse_args().picture.absolute()
    if not path.parent.is_dir():
        parser.error(f"--picture: {path.parent} is not a directory")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"not finished after {LIMIT_S} s"))
    signal.alarm(LIMIT_S)
    print(f"starting a master and {AGENTS} agents with {AGENT_CPUS} cpus each", flush=True)
    directory = Path(tempfile.mkdtemp(prefix="one-cluster-"))
    print(f"its logs and sandboxes, which are kept after a failure: {directory}")
    with LocalCluster(directory, agents=AGENTS, resources=f"cpus:{AGENT_CPUS};mem:8192;disk:1024") as cluster:
        os.environ.update(MESOS_ACTOR_MASTERS=cluster.masters, MESOS_ACTOR_KEY_DIR=str(cluster.key_dir))
        print(f"to watch: mesos-actor page --masters {cluster.masters} --key-dir {cluster.key_dir}")
        run_shop(cluster)
        picture.draw(ended_tasks(cluster), AGENTS * AGENT_CPUS, path)
        print(step("history --by role"))
    shutil.rmtree(directory)
    print(f"picture: {path}")


if __name__ == "__main__":
    main()
