"""Runs a script of scripts.py with ProcessPoolExecutor or on a cluster."""

import subprocess
import sys
import textwrap

from tests.cluster.real_cluster import LIMIT_S

STANDARD = """
import functools, multiprocessing
from concurrent.futures import ProcessPoolExecutor
Pool = functools.partial(ProcessPoolExecutor, mp_context=multiprocessing.get_context("fork"))
"""
CLUSTER = """
import functools, mesos_actor
Pool = functools.partial(mesos_actor.ClusterExecutor, cpus=0.1)
"""


def run(cluster, folder, script, pools=CLUSTER, *, has_guard=True):
    for name, text in (script.files | {"main.py": script.text(has_guard=has_guard), "pools.py": pools}).items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(textwrap.dedent(text))
    command = [sys.executable, *script.options, "main.py", "--scale", "5"]
    env = cluster.environment() | script.env
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=LIMIT_S, check=False)


def printed(*arguments, **options):
    ended = run(*arguments, **options)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout
