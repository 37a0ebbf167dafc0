"""Hosts the callbacks of simulated frameworks and executors: wakes them after `post`, and runs `run_task`.

Each `run_task` has a real thread, but the thread and the simulation take turns, so a run can be repeated. The thread's
turn ends when it returns or calls `time.sleep`, and it gets the next turn after that much virtual time.
"""

import threading
import time
import traceback
from collections.abc import Callable

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.callbacks import QuietHost
from mesos_actor.protocol.messages.scheduler import Posted
from mesos_actor.simulation.world.guards import NondeterminismError, unguarded
from mesos_actor.simulation.world.host import Host

MAX_TURN_S = 300.0
"""The longest turn of a task's thread, in real time. A thread that waits for another, which cannot run meanwhile, must
not hang the test.
"""


class SimCallbackHost(QuietHost):
    """The simulated `CallbackHost`, which wakes the driver that has `mailbox` on `host`, and runs its task threads."""

    def __init__(self, host: Host, mailbox: str) -> None:
        self._host = host
        self._mailbox = mailbox
        self._woken_us = -1

    def wake(self) -> None:
        # The message takes a moment to arrive, so one serves all values that are posted at the same time.
        now_us = self._host.kernel.schedule.now_us
        if self._host.up and now_us != self._woken_us:
            self._woken_us = now_us
            self._host.post(self._mailbox, Posted())

    def start_thread(self, work: Callable[[], None]) -> None:
        self._host.kernel.schedule.after(0, _TaskThread(self._host, work).give_turn)


class _TaskThread(threading.Thread):
    def __init__(self, host: Host, work: Callable[[], None]) -> None:
        super().__init__(name=f"task of {host.name}", daemon=True)
        self._host = host
        self._work = work
        self._may_run = threading.Semaphore(0)
        self._has_yielded = threading.Semaphore(0)
        self._other_sleep = time.sleep

    def give_turn(self) -> None:
        if self.ident is None:
            with unguarded():
                self.start()

        self._other_sleep = time.sleep
        time.__dict__["sleep"] = self._sleep
        try:
            self._may_run.release()
            if not self._has_yielded.acquire(timeout=MAX_TURN_S):
                raise NondeterminismError(
                    f"run_task on {self._host.name} neither returns nor sleeps; in a simulation, wait only with "
                    "time.sleep, and hold no lock meanwhile"
                )
        finally:
            time.sleep = self._other_sleep

    def run(self) -> None:
        try:
            self._await_turn()
            self._work()
        except SystemExit:
            pass  # as in any thread, but pytest would warn of it
        except Exception:  # noqa: BLE001 - the task's update has it too
            traceback.print_exc()
        finally:
            self._has_yielded.release()

    def _sleep(self, seconds: float) -> None:
        if threading.current_thread() is not self:
            self._other_sleep(seconds)
            return
        self._host.kernel.schedule.after(max(1, round(seconds * SECOND_US)), self.give_turn)
        self._has_yielded.release()
        self._await_turn()

    def _await_turn(self) -> None:
        self._may_run.acquire()
        if not self._host.up:
            raise SystemExit  # the thread ends with its process
