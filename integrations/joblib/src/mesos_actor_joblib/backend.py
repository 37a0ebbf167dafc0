"""`MesosActorBackend`: joblib's backend interface on a `ClusterExecutor`."""

import inspect
from collections.abc import Callable
from typing import Any

from joblib import Parallel, ParallelBackendBase
from joblib.parallel import AutoBatchingMixin, FallbackToBackend, SequentialBackend

from mesos_actor import ClusterExecutor, InvalidInput
from mesos_actor.features.jobs.specs.front_ends import CALLS
from mesos_actor.features.jobs.specs.options import check_options
from mesos_actor.protocol.resources.text import milli_of
from mesos_actor_joblib.batches import Batch
from mesos_actor_joblib.capacity import cluster_capacity
from mesos_actor_joblib.pools import Pool, Results

DEFAULTS: dict[str, Any] = {"name": "joblib", "cpus": 1, "mem": 1024}
"""A worker needs memory for importing scikit-learn, and `n_jobs=-1` needs a size that is the same on all hosts."""
PARAMETERS = sorted(inspect.signature(ClusterExecutor).parameters.keys() - {"max_workers", "options"})
"""The backend's options other than the keys of a job file."""
JOBLIB_HINTS = frozenset({"context", "max_nbytes", "mmap_mode", "prefer", "require", "temp_folder", "verbose"})
"""`Parallel` passes these to every backend. They concern local processes and the choice of a backend."""


class MesosActorBackend(AutoBatchingMixin, ParallelBackendBase):
    """Runs the calls of `joblib.Parallel` on the cluster, on at most `n_jobs` workers.

    `options` are the arguments of `ClusterExecutor`, with its `JobOptions` and without `max_workers`; others raise
    InvalidInput. BLAS and OpenMP get `inner_max_num_threads` threads in each worker, by default its whole `cpus`.
    """

    default_n_jobs = -1
    supports_retrieve_callback = True
    supports_inner_max_num_threads = True

    def __init__(
        self, nesting_level: int | None = None, inner_max_num_threads: int | None = None, **options: Any
    ) -> None:
        super().__init__(nesting_level=nesting_level, inner_max_num_threads=inner_max_num_threads)
        if "max_workers" in options:
            raise InvalidInput("max_workers: the backend has no such option; give n_jobs")
        check_options(CALLS, {key: options[key] for key in options if key not in PARAMETERS}, others=PARAMETERS)
        self._options = DEFAULTS | options
        self._capacity: int | None = None
        self._parallel: Parallel | None = None
        self._n_jobs = 0
        self._pool: Pool | None = None

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """Return the number of workers. -1 means all that fit into the cluster, -2 one fewer, and so on, but at least
        two: joblib runs one job in the calling process. Raises ValueError for 0, and Unavailable."""
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        if n_jobs is None:
            n_jobs = self.default_n_jobs
        if n_jobs > 0:
            return n_jobs
        if self._capacity is None:
            self._capacity = cluster_capacity(self._options)
        return max(self._capacity + 1 + n_jobs, 2)

    def configure(
        self, n_jobs: int = 1, parallel: Any = None, prefer: Any = None, require: Any = None, **backend_kwargs: Any
    ) -> int:
        """Take a pool of workers for `parallel`, and return their number."""
        if self._parallel is not parallel:
            raise FallbackToBackend(self._copy_for(parallel, backend_kwargs))
        self._n_jobs = self.effective_n_jobs(n_jobs)
        if self._n_jobs == 1:
            raise FallbackToBackend(SequentialBackend(nesting_level=self.nesting_level))
        self.parallel = parallel
        self._take_pool()
        return self._n_jobs

    def _copy_for(self, parallel: Parallel, arguments: dict[str, Any]) -> MesosActorBackend:
        """All `Parallel` objects under one `parallel_config` share its backend, and `terminate` does not say which of
        them has ended. So each gets a backend of its own."""
        own = {name: value for name, value in arguments.items() if name not in JOBLIB_HINTS}
        copy = MesosActorBackend(self.nesting_level, self.inner_max_num_threads, **(self._options | own))
        copy._parallel = parallel
        if parallel.n_jobs < 0 and not own:
            self.effective_n_jobs(parallel.n_jobs)
            copy._capacity = self._capacity
        return copy

    def _take_pool(self) -> None:
        threads = self.inner_max_num_threads or max(milli_of("cpus", self._options["cpus"]) // 1_000, 1)
        self._pool = Pool.take(self._options | {"max_workers": self._n_jobs}, threads)

    def submit(self, func: Batch, callback: Callable[[Results], object] | None = None) -> Results:
        """Start a batch. `callback` gets its future when it is done."""
        assert callback is not None, "joblib gives one to every backend with supports_retrieve_callback"
        pool = self._pool
        if pool is None:  # a callback was dispatching while another thread aborted the call
            cancelled = Results()
            cancelled.cancel()
            return cancelled
        return pool.submit(func, callback)

    def retrieve_result_callback(self, out: Results) -> list[Any]:
        """Return the results of a batch. Raises the error of one of its calls, or WorkerLost."""
        return out.result()

    def terminate(self) -> None:
        """End a call, and keep its workers for the next."""
        pool, self._pool = self._pool, None
        if pool is not None:
            pool.keep()
        self.reset_batch_stats()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        """Terminate the running batches and their workers, after an error, a timeout or Ctrl-C."""
        pool, self._pool = self._pool, None
        if pool is not None:
            pool.close()
        if ensure_ready:
            self._take_pool()
