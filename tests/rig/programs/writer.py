"""Writes to a store again and again until a file appears, then reads all back, and prints a report as JSON.

Usage: writer.py etcd|mongo STOP_FILE PAUSE_S ADDRESS...
"""

import base64
import importlib
import itertools
import json
import sys
import time
import urllib.request
from http.client import HTTPException
from pathlib import Path
from typing import Any

TIMEOUT_S = 2
READ_TIMEOUT_S = 30
"""The one read at the end has the keys of a whole run, and is not repeated."""


class Etcd:
    errors: tuple[type[Exception], ...] = (OSError, HTTPException)

    def __init__(self, addresses: list[str]) -> None:
        self._addresses = addresses

    def write(self, number: int) -> None:
        self._call("put", TIMEOUT_S, key=f"k{number}")

    def read(self) -> set[int]:
        pairs = self._call("range", READ_TIMEOUT_S, key="k", range_end="l")["kvs"]
        return {int(base64.b64decode(pair["key"])[1:]) for pair in pairs}

    def _call(self, verb: str, timeout_s: float, **fields: str) -> Any:
        body = json.dumps({name: base64.b64encode(text.encode()).decode() for name, text in fields.items()})
        try:
            with urllib.request.urlopen(f"http://{self._addresses[0]}/v3/kv/{verb}", body.encode(), timeout_s) as reply:
                return json.load(reply)
        except self.errors:
            self._addresses.append(self._addresses.pop(0))
            raise


class Mongo:
    def __init__(self, addresses: list[str]) -> None:
        pymongo = importlib.import_module("pymongo")  # only the interpreter beside mongod has it
        self.errors: tuple[type[Exception], ...] = (pymongo.errors.PyMongoError,)
        client = pymongo.MongoClient(addresses, replicaSet="set", w="majority", timeoutMS=TIMEOUT_S * 1_000)
        self._numbers = client.test.numbers

    def write(self, number: int) -> None:
        self._numbers.insert_one({"_id": number})

    def read(self) -> set[int]:
        return {document["_id"] for document in self._numbers.find()}


def main(kind: str, stop_file: str, write_pause_s: str, *addresses: str) -> None:
    store = Etcd(list(addresses)) if kind == "etcd" else Mongo(list(addresses))
    acknowledged_s: dict[int, float] = {}
    for number in itertools.count():
        time.sleep(float(write_pause_s))
        try:
            store.write(number)
        except store.errors:
            continue  # the report shows that as a pause
        acknowledged_s[number] = time.time()
        if Path(stop_file).exists():
            break

    pause_s, since_s = max((later - earlier, earlier) for earlier, later in itertools.pairwise(acknowledged_s.values()))
    lost = acknowledged_s.keys() - store.read()
    print(json.dumps({"writes": len(acknowledged_s), "lost": len(lost), "pause_s": pause_s, "since_s": since_s}))


if __name__ == "__main__":
    main(*sys.argv[1:])
