"""The data integration: a Prefect flow that merges the suppliers' price lists into the storage.

Prefect's `DaskTaskRunner` runs the flow's tasks on a `MesosActorCluster`, which exists only while the flow runs.
"""

import csv
import os
from pathlib import Path
from typing import Any

import shop

# Prefect reads its settings when it is imported.
os.environ["PREFECT_API_AUTH_STRING"] = f"shop:{shop.password()}"

from prefect import flow, task
from prefect_dask.task_runners import DaskTaskRunner
from redis import Redis

WORKERS = {
    "n_workers": 2,
    "cpus": 0.5,
    "mem": "768MiB",
    "name": "flow-workers",
    "role": "shop/flow",
    "scheduler_options": {"dashboard_address": "127.0.0.1:0"},
    "files": {"shop.py": Path(shop.__file__).read_bytes()},
    "env": {"STORAGE": os.environ["STORAGE"]},
    "secrets": ["password"],
}


@task(retries=2)
def extract(key: str) -> list[dict[str, str]]:
    """Read the CSV file that a supplier has uploaded."""
    text = Redis.from_url(shop.storage_url(), decode_responses=True).get(key)
    return list(csv.DictReader(str(text).splitlines()))


@task
def transform(rows: list[dict[str, str]]) -> dict[str, int]:
    """Convert the prices to euro cents, and drop the rows without one."""
    priced = (row for row in rows if row["price"])
    return {row["product"]: round(float(row["price"]) * shop.EUROS[row["currency"]] * 100) for row in priced}


@task(retries=2)
def load(lists: list[dict[str, int]]) -> None:
    """Store the lowest price of each product."""
    storage = Redis.from_url(shop.storage_url())
    for product in set().union(*lists):
        storage.hset(shop.COSTS, product, str(min(prices[product] for prices in lists if product in prices)))


@flow(task_runner=DaskTaskRunner(cluster_class="mesos_actor_dask.MesosActorCluster", cluster_kwargs=WORKERS))
def merge_price_lists() -> None:
    keys = sorted(Redis.from_url(shop.storage_url(), decode_responses=True).scan_iter(f"{shop.PRICE_LISTS}*"))
    lists: Any = transform.map(extract.map(keys))  # futures, which Prefect resolves for `load`
    load.submit(lists).result()


if __name__ == "__main__":
    merge_price_lists()
