"""Inside a simulation nothing may be asked of the real world, and the error says what to use instead."""

import os
import pkgutil
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import prometheus_client
import pytest

from mesos_actor import Framework
from mesos_actor.simulation.world.guards import GUARDED, guarded
from mesos_actor.testing import NondeterminismError, World, cluster, unguarded

FORBIDDEN: list[tuple[str, Callable[[], Any], str]] = [
    ("time.time", time.time_ns, "ctx.now_us"),
    ("sleep", lambda: time.sleep(0), "set_timer"),
    ("random", lambda: random.random(), "rng"),
    ("Random()", lambda: random.Random(), "seed"),
    ("uuid", lambda: uuid.uuid4(), "rng"),
    ("urandom", lambda: os.urandom(1), "rng"),
    ("thread", lambda: threading.Thread(target=print).start(), "one thread"),
    ("socket", lambda: socket.socket(), "send messages"),
    ("process", lambda: subprocess.run(["true"], check=True), "launch a task"),
]


@pytest.mark.parametrize(("name", "call", "fix"), FORBIDDEN[1:], ids=[item[0] for item in FORBIDDEN[1:]])
def test_a_guarded_call_is_refused_with_the_fix_and_works_afterwards(
    name: str, call: Callable[[], Any], fix: str
) -> None:
    def inside() -> None:
        call()

    world = World()
    world.schedule.after(10, inside)
    with pytest.raises(NondeterminismError, match=fix):
        world.run(100)
    found = call()
    if isinstance(found, socket.socket):
        found.close()


def test_a_guarded_call_is_reported_even_if_its_error_is_caught() -> None:
    def careless() -> None:
        try:
            time.time()
        except AssertionError:
            return

    world = World()
    world.schedule.after(10, careless)
    with pytest.raises(NondeterminismError, match=r"time\.time"):
        world.run(100)


def test_a_seeded_generator_and_logging_are_free() -> None:
    import logging

    with guarded():
        random.Random("seed").random()
        logging.getLogger("x").warning("hello")


def test_guards_inside_guards_stand_until_the_outer_end() -> None:
    with pytest.raises(NondeterminismError), guarded():
        with guarded():
            pass
        time.time()
    assert time.time() > 0


def test_a_thread_that_an_earlier_test_has_left_fails_no_simulation() -> None:
    with ThreadPoolExecutor(1) as bystander:
        before_s = bystander.submit(time.monotonic).result()
        with guarded():
            assert bystander.submit(time.monotonic).result() >= before_s


@pytest.mark.parametrize("name", [called for _, _, called, _ in GUARDED])
def test_a_mock_stays_in_place_and_the_guard_returns_after_it(name: str) -> None:
    with mock.patch(name) as fake:
        with guarded():
            pkgutil.resolve_name(name)()
        assert pkgutil.resolve_name(name) is fake
    fake.assert_called_once()

    with pytest.raises(NondeterminismError, match="unguarded"), guarded():
        pkgutil.resolve_name(name)("no real function takes this", wrong=True)


@pytest.mark.slow
def test_a_mock_may_be_older_than_the_import_of_the_simulator() -> None:
    program = """
import time
from unittest import mock
with mock.patch("time.time", lambda: 5), mock.patch("subprocess.Popen"):
    from mesos_actor.simulation.world.guards import guarded
    with guarded():
        print(time.time())
with guarded():
    time.time()
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)

    assert done.stdout == "5\n"
    assert "NondeterminismError: time.time" in done.stderr


def test_a_mock_or_an_import_from_inside_a_simulation_works_afterwards(monkeypatch: pytest.MonkeyPatch) -> None:
    with guarded():
        from time import monotonic

        monkeypatch.setattr(uuid, "uuid1", lambda: "fixed")

    assert monotonic() > 0
    assert str(uuid.uuid1()) == "fixed"


def test_temporary_files_and_metrics_are_free() -> None:
    registry = prometheus_client.CollectorRegistry()
    seconds = prometheus_client.Histogram("took", "seconds", ["step"], registry=registry)

    with guarded(), seconds.labels("write").time(), tempfile.TemporaryDirectory() as folder:
        assert not isinstance(folder, socket.socket | subprocess.Popen)

    assert registry.get_sample_value("took_count", {"step": "write"}) == 1


def test_an_installed_framework_is_no_library_but_has_a_way_out() -> None:
    source = "class Timed(Framework):\n    def on_registered(self, framework_id): self.since_s = time.time()"
    module: dict[str, Any] = {"__name__": "installed.scheduler", "Framework": Framework, "time": time}
    exec(compile(source, "/venv/site-packages/installed/scheduler.py", "exec"), module)  # noqa: S102

    def run() -> Any:
        sim = cluster(agents=0)
        timed = sim.spawn(module["Timed"]())
        sim.run(1)
        return timed

    with pytest.raises(NondeterminismError, match="now_s"):
        run()
    with unguarded():
        assert run().since_s > 0
