"""The link of a member who works from home: long, narrow, and now and then dead."""

import ctypes
import random
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.slow_link import TAP, connect_devices, open_device
from mesos_actor.simulation.judge.record import Span
from tests.cluster.separate_hosts import Host, wait_until
from tests.rig.checks import Claim
from tests.rig.lab.layout import REGISTRY
from tests.rig.premises import Premises

ROUND_TRIP_S = 0.03
RATE_MBIT = 20
DROP_S = (3, 25)
PAUSE_S = (40, 150)
EVENING_PAUSE_S = (10, 20)
"""In the evening she fetches her results, and the drops must meet those copies."""
CLONE_NEWNET = 0x40000000
ENDS = ("near", "far")


def _open_ends(network: Path) -> list[int]:
    """Move this thread into the network, and make both ends of the link there."""
    with network.open() as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot enter {network}")
    return [open_device(name, TAP) for name in ENDS]


class HomeLink:
    """Puts the link between a running host and the switch. The link drops at random until `finish`."""

    def __init__(self, premises: Premises, laptop: Host) -> None:
        self._premises = premises
        self._laptop = laptop
        self._drops: list[Span] = []
        self._is_finished = False

        switch = premises.network.switch
        with ThreadPoolExecutor(1) as thread:
            near, far = thread.submit(_open_ends, Path(f"/proc/{switch.pid}/ns/net")).result()
        switch.ip("link add home type bridge", "link set home up", f"link set to-{laptop.name} master home")
        switch.ip("link set near master sw0 up", "link set far master home up")
        for end in ENDS:
            switch.run(*f"tc qdisc add dev {end} root tbf rate {RATE_MBIT}mbit burst 32k latency 100ms".split())
        connect_devices(near, far, ROUND_TRIP_S)

        self._round_trip_s = min(self._time_connection() for _ in range(5))
        self._dropping = premises.threads.submit(self._keep_dropping, random.Random(premises.rng.random()))

    def _time_connection(self) -> float:
        return float(self._laptop.run("curl", "--silent", "-o", "/dev/null", "-w", "%{time_connect}", REGISTRY))

    def _keep_dropping(self, rng: random.Random) -> None:
        premises = self._premises
        while True:
            premises.is_evening.wait(rng.uniform(*PAUSE_S))
            if premises.is_evening.is_set():
                premises.is_over.wait(rng.uniform(*EVENING_PAUSE_S))
            if self._is_finished or premises.is_over.is_set():
                return

            self._drops.append(Span(premises.now_s()))
            self._laptop.cut_from()
            time.sleep(rng.uniform(*DROP_S))
            self._laptop.heal()
            self._drops[-1] = Span(self._drops[-1].start_s, premises.now_s())

    def was_dead_since(self, time_s: float) -> bool:
        return any(drop.end_s > time_s for drop in self._drops)

    def wait_until_up(self) -> None:
        wait_until(lambda: not self.was_dead_since(self._premises.now_s()), "her link is back")

    def finish(self, fetch: Span) -> Claim:
        """End the drops, and return whether the link was as bad as intended, also during the `fetch` of the results."""
        self._is_finished = True
        self._dropping.result()

        hits = sum(drop.start_s < fetch.end_s and fetch.start_s < drop.end_s for drop in self._drops)
        text = f"a link of {1_000 * self._round_trip_s:.0f} ms and {RATE_MBIT} Mbit/s dropped {len(self._drops)} times"
        return Claim(self._round_trip_s >= ROUND_TRIP_S and hits > 0, f"{text}, {hits} of them during the fetch")
