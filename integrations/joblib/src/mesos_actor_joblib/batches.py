"""Runs a batch of joblib's calls in a worker process."""

import os
import sys
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from joblib import ParallelBackendBase
from threadpoolctl import threadpool_limits

Batch = Callable[[], list[Any]]


def run_batch(batch: Batch, threads: int) -> list[Any]:
    """Return the results. BLAS and OpenMP get `threads` threads, instead of one for each core of the host."""
    _limit_threads(threads, len(sys.modules))
    return batch()


@lru_cache(maxsize=1)
def _limit_threads(threads: int, _modules: int) -> None:
    """Finding the loaded libraries takes milliseconds, so it is repeated only after an import."""
    os.environ.update(dict.fromkeys(ParallelBackendBase.MAX_NUM_THREADS_VARS, str(threads)))  # for later imports
    threadpool_limits(threads)
