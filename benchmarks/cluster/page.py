"""Measures the web page on a large cluster: first paint, frame times, and what open pages cost the leading master.

    python -m benchmarks.cluster.page [--agents 10000] [--tasks 100000] [--updates 1000] [--seconds 5]

The master, its gateway and Chromium (Debian's, headless, without a GPU) are real; the agents are emulated. The first
paint ends with the frame after the problems and the map of all hosts were drawn. An update is a task's launch or end.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import random
import shutil
import statistics
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from itertools import pairwise

from playwright.async_api import Browser, async_playwright

from benchmarks.cluster.emulated_agents import start_agents, stop_agents
from benchmarks.cluster.gateway import Gateway
from benchmarks.measuring import cpu_s, fresh_cluster, quiet
from mesos_actor import Framework, Resources, TaskState, command_task
from mesos_actor.protocol.messages.values import Offer, Status
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.session import running

PAGES, SCRAPE_S = 50, 5.0
VIEWS = ("overview", "overview", "tasks", "hosts", "frameworks", "roles", "masters", "events", "tasks&q=t7", "overview")
SIZES = [Resources.of(cpus=cpus, mem=1_000 * cpus) for cpus in range(1, 7)]
REVIVE, STALL_S, FILL_LIMIT_S = -1, 5, 150
STEP_S, HOUR_S, FRAMES_MS = 0.1, 3_600, 3_000
FIRST_PAINT = """window.painted = new Promise((resolve) => {
  const $ = (selector) => document.querySelector(selector);
  const look = () => $('canvas')?.width > 300 && /problem/.test($('h1').innerText)
    && !$('.picture').innerText.startsWith('0')
    ? requestAnimationFrame(() => resolve(performance.now())) : requestAnimationFrame(look);
  look();
})"""
FRAMES = """(ms) => new Promise((resolve) => {
  const times = [];
  const frame = (now) => (times.push(now), now - times[0] < ms ? requestAnimationFrame(frame) : resolve(times));
  requestAnimationFrame(frame);
})"""


class Filler(Framework):
    """Keeps `each` tasks on every agent. `post(rate)` replaces tasks so that `rate` start or end each second."""

    roles = ("web", "data", "ml")

    def __init__(self, each: int) -> None:
        self.each, self.rate = each, 0
        self.counts: Counter[str] = Counter()
        self.running: list[str] = []
        self.states: dict[str, TaskState] = {}
        self.launched = self.updates = 0
        self.due_s, self.heard_s = 0.0, time.monotonic()
        self.random = random.Random(1)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.heard_s = time.monotonic()
        for offer in offers:
            numbers = range(self.launched, self.launched + self.each - self.counts[offer.agent_id])
            self.launched += len(numbers)
            self.counts[offer.agent_id] = self.each
            tasks = [command_task(f"t{number}", ["sleep"], self.random.choice(SIZES)) for number in numbers]
            self.accept(offer, tasks, refuse_s=HOUR_S)

    def on_update(self, status: Status) -> None:
        self.heard_s = time.monotonic()
        if self.states.get(status.task_id) is status.state:
            return  # a repetition
        self.states[status.task_id] = status.state
        self.updates += 1
        if status.state is TaskState.RUNNING:
            self.running.append(status.task_id)
        else:
            self.counts[status.agent_id] -= 1

    def on_posted(self, value: int) -> None:
        if value == REVIVE:
            self.revive()
            return
        self.rate, self.due_s = value, self.now_s
        self.on_timer("kill")

    def on_timer(self, name: str) -> None:
        for _ in range(min(len(self.running), round((self.now_s - self.due_s) * self.rate / 2))):
            at = self.random.randrange(len(self.running))
            self.running[at], self.running[-1] = self.running[-1], self.running[at]
            self.kill(self.running.pop())
        self.due_s = self.now_s
        if self.rate:
            self.set_timer(name, STEP_S)


@contextlib.asynccontextmanager
async def readers(gateway: Gateway) -> AsyncIterator[None]:
    """Keep PAGES streams open, and scrape the metrics."""

    async def get(target: str) -> None:
        host, _, port = gateway.cluster.masters.rpartition(":")
        reader, writer = await asyncio.open_connection(host, port)
        with contextlib.closing(writer):
            writer.write(f"GET {target} HTTP/1.0\r\nAuthorization: Bearer {gateway.secret}\r\n\r\n".encode())
            if b" 200 " not in (status := await reader.readline()):
                raise SystemExit(f"{target}: {status!r}")
            while await reader.read(1 << 20):
                pass

    async def scrape() -> None:
        while True:
            await asyncio.gather(get("/metrics"), asyncio.sleep(SCRAPE_S))

    pages = [get(f"/page/stream?view={VIEWS[number % len(VIEWS)]}") for number in range(PAGES)]
    tasks = [asyncio.create_task(one) for one in (*pages, scrape())]
    yield
    for task in tasks:
        task.cancel()


async def cost(gateway: Gateway, seconds: float) -> None:
    async def percent() -> list[float]:
        pids = (gateway.cluster.members["master"].pid, gateway.pid)
        before, started_s = [cpu_s(pid) for pid in pids], time.monotonic()
        await asyncio.sleep(seconds)
        return [
            100 * (cpu_s(pid) - old) / (time.monotonic() - started_s) for pid, old in zip(pids, before, strict=True)
        ]

    first = await percent()
    async with readers(gateway):
        await asyncio.sleep(1)
        read = await percent()
    last = await percent()
    master, own = (read[index] - min(first[index], last[index]) for index in range(2))
    print(
        f"{PAGES} pages and a scraper cost the leader {master:.2f} % of a core (target 1), and the gateway {own:.1f} %"
    )
    print(f"  the leader without them: {first[0]:.2f} % before, {last[0]:.2f} % after")


async def paint(gateway: Gateway, browser: Browser, filler: Filler, options: argparse.Namespace) -> None:
    times_ms, used_s = [], {}
    for _ in range(3):
        for context in browser.contexts:
            await context.close()
        page = await browser.new_page(
            viewport={"width": 1400, "height": 900}, extra_http_headers={"Authorization": f"Bearer {gateway.secret}"}
        )
        await page.add_init_script(FIRST_PAINT)
        tools = await page.context.new_cdp_session(page)
        await tools.send("Performance.enable", {"timeDomain": "threadTicks"})
        await page.goto(f"http://{gateway.cluster.masters}/page/")
        times_ms.append(await page.evaluate("window.painted"))
        used_s = {one["name"]: one["value"] for one in (await tools.send("Performance.getMetrics"))["metrics"]}
    each = ", ".join(f"{one / 1_000:.2f}" for one in times_ms)
    print(f"first useful paint: {statistics.median(times_ms) / 1_000:.2f} s (target 1; in new tabs: {each})")
    print(f"  CPU time of the page's thread until then: {used_s['TaskDuration']:.2f} s")
    page = browser.contexts[0].pages[0]
    filler.post(options.updates)
    for view in ("", "hosts", "tasks"):
        await page.evaluate("view => location.hash = `#/${view}`", view)
        await asyncio.sleep(1)
        before, started_s = filler.updates, time.monotonic()
        times = await page.evaluate(FRAMES, FRAMES_MS)
        rate = (filler.updates - before) / (time.monotonic() - started_s)
        frames = sorted(later - earlier for earlier, later in pairwise(times))
        slow = f"{frames[len(frames) * 95 // 100]:.0f} ms at the 95th percentile (target 50), at most {frames[-1]:.0f}"
        print(f"frames of {view or 'overview'} with {rate:.0f} updates a second: {slow}")
        if options.screenshots:
            await page.screenshot(path=f"{options.screenshots}/large-{view or 'overview'}.png")
    filler.post(0)


async def measure(gateway: Gateway, options: argparse.Namespace) -> None:
    filler, cluster = Filler(options.tasks // options.agents), gateway.cluster
    session = running(filler, cluster.masters, key_dir=cluster.key_dir, log=Log(level="error"))
    async with session, async_playwright() as playwright:
        deadline_s = time.monotonic() + FILL_LIMIT_S
        while len(filler.running) < filler.each * options.agents:
            if time.monotonic() > deadline_s:
                raise SystemExit(f"only {len(filler.running):,} tasks run after {FILL_LIMIT_S} s")
            if time.monotonic() - filler.heard_s > STALL_S:  # on a busy host, offers time out and launches are dropped
                filler.post(REVIVE)
            print(f"{len(filler.running):,} tasks run", end="\r", flush=True)
            await asyncio.sleep(1)
        print(f"{options.agents:,} agents, {len(filler.running):,} tasks")
        while time.monotonic() - filler.heard_s < 2:  # until all roles have declined, and the gateway has caught up
            await asyncio.sleep(STEP_S)
        await cost(gateway, options.seconds)
        browser = await playwright.chromium.launch(executable_path=shutil.which("chromium"))
        await paint(gateway, browser, filler, options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--agents", type=int, default=10_000)
    parser.add_argument("--tasks", type=int, default=100_000)
    parser.add_argument("--updates", type=int, default=1_000, help="a second, while frames are timed")
    parser.add_argument(
        "--seconds", type=float, default=5, help="of each measurement of CPU time; a multiple of the pings' 5 s"
    )
    parser.add_argument("--screenshots", metavar="DIRECTORY")
    options = parser.parse_args()
    print(quiet())
    with fresh_cluster(options=("--http", "on")) as cluster:
        agents = start_agents(cluster, options.agents, 1, hold=True, rack_size=250)
        try:
            asyncio.run(measure(Gateway(cluster), options))
        finally:
            stop_agents(agents)


if __name__ == "__main__":
    main()
