"""Counts with submitit, whose checkpoint is the callable itself, until a file `enough` appears. Prints the count at
which the last attempt began."""

import importlib
import time
from pathlib import Path
from typing import Any


class Counter:
    count = 0

    def __call__(self) -> int:
        first = self.count
        self.count += 1
        Path(f"began-at-{first}").touch()
        while not Path("enough").exists():
            time.sleep(0.2)
        return first

    def checkpoint(self) -> Any:
        return submitit.helpers.DelayedSubmission(self)


if __name__ == "__main__":
    submitit = importlib.import_module("submitit")  # only the trainers' environment has it
    executor = submitit.AutoExecutor(folder="logs", cluster="slurm")
    executor.update_parameters(name="count", timeout_min=600, cpus_per_task=1, mem_gb=0.5)
    print(executor.submit(Counter()).result())
