"""The executor of the word count. It runs on each host that gets a task."""

import json
import zlib
from collections import Counter
from urllib.request import urlopen

from mesos_actor import Executor, Task

VERSION = 1
"""Raise it when you change what is counted, so that the scheduler drops the results that it has stored."""
REDUCERS = 3
MAX_RESULT_BYTES = 1_000_000
"""The scheduler stores each result as one record."""


class Worker(Executor):
    """A task's data is JSON: a `url` whose words are counted, or `parts` that are added up."""

    def run_task(self, task: Task) -> bytes:
        request = json.loads(task.data)
        result = self.map(task, request["url"]) if "url" in request else self.reduce(request["parts"])
        data = json.dumps(result).encode()
        if len(data) > MAX_RESULT_BYTES:
            raise ValueError("too many different words; split the files, or raise REDUCERS")
        return data

    def map(self, task: Task, url: str) -> list[Counter[str]]:
        """Count the words of a file, in one part for each reducer."""
        parts = [Counter[str]() for _ in range(REDUCERS)]
        with urlopen(url, timeout=60) as file:
            for line in file:
                if self.is_killed(task):
                    break
                for word in line.split():
                    parts[zlib.crc32(word) % REDUCERS][word.decode(errors="replace")] += 1
        return parts

    def reduce(self, parts: list[dict[str, int]]) -> Counter[str]:
        total = Counter[str]()
        for part in parts:
            total.update(part)
        return total
