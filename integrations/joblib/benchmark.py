"""Compares scikit-learn's `GridSearchCV` on two agents with joblib's own backend loky on as many local workers.

    $(scripts/release/try-integrations --environment joblib)/bin/python integrations/joblib/benchmark.py [--rounds 5]

Each search has 200 fits. The backends alternate, with warm workers. Prints the median times, and the median of the
rounds' speed ratios: above 1, the cluster is faster.
"""

import argparse
import os
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

import numpy as np
from joblib import parallel_config
from sklearn import datasets
from sklearn.model_selection import GridSearchCV
from sklearn.svm import SVC
from sklearn.tree import DecisionTreeClassifier

from mesos_actor.testing import LocalCluster
from mesos_actor_joblib import NAME, release_workers

WORKERS = 2
TARGET = 0.8
CASES = {
    "SVC on iris (5 KB)": (SVC(), {"C": np.logspace(-2, 2, 40)}, datasets.load_iris),
    "trees on digits (0.9 MB)": (
        DecisionTreeClassifier(max_features="sqrt", random_state=0),
        {"max_depth": range(1, 41)},
        datasets.load_digits,
    ),
}
"""40 candidates in 5 folds. The first data set is sent with each batch, and the workers cache the second."""


def search_s(case: str, backend: str, **options: Any) -> tuple[float, list[float]]:
    """Run one search. Returns its duration and its scores."""
    estimator, grid, load = CASES[case]
    data = load(return_X_y=True)
    with parallel_config(backend, n_jobs=WORKERS, **options):
        start_s = time.perf_counter()
        search = GridSearchCV(estimator, grid, refit=False).fit(*data)
        return time.perf_counter() - start_s, list(search.cv_results_["mean_test_score"])


def compare(case: str, rounds: int, cluster: LocalCluster) -> str:
    """Return the case's row of the table."""
    times_s = []
    for _ in range(1 + rounds):
        ours_s, our_scores = search_s(case, NAME, masters=cluster.masters, key_dir=cluster.key_dir)
        loky_s, scores = search_s(case, "loky")
        assert our_scores == scores
        times_s.append((ours_s, loky_s))
    ours, loky = zip(*times_s[1:], strict=True)
    ratios = [theirs / mine for mine, theirs in times_s[1:]]
    speed = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    return f"| {case} | {statistics.median(ours):.2f} | {statistics.median(loky):.2f} | {speed} | {TARGET} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    print(f"load average {os.getloadavg()[0]:.2f}, {os.cpu_count()} cores")
    print("| 200 fits | mesos-actor, s | loky, s | speed ratio | at least |\n|---|---|---|---|---|", flush=True)
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster(Path(directory), agents=WORKERS, resources="cpus:1;mem:2048") as cluster,
    ):
        for case in CASES:
            print(compare(case, rounds, cluster), flush=True)
        release_workers()


if __name__ == "__main__":
    main()
