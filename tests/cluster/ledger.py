"""A laptop's work (ledger_workload.py) on separate hosts under faults, and the audit of its ledger.

Commands, calls, batches and an actor's writes go through partitions, sleep, NAT, power cuts and changes of masters, and
none may be lost or doubled. As root: python -m tests.cluster.ledger
"""

from __future__ import annotations

import argparse
import contextlib
import json
import random
import shlex
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.cluster.ledger_workload import INSTANCES
from tests.cluster.separate_hosts import MESOS_ACTOR, Host, Network, wait_until, why_impossible

KINDS = ("run", "command", "call", "batch", "write")
COLUMNS = ("asked", "acknowledged", "refused", "lost", "doubled", "wrong", "hanging")
FAULTY = COLUMNS[3:]
AGENT = ("--work-dir", "work", "--isolation", "process", "--resources", "cpus:2;mem:2GiB")
MASTER = ("start", "--as", "master", "--work-dir", "work", "--key-dir", "keys")
END_S = 180
"""How long work may take to end after the last fault."""


def audit(ledger: str, effects: str) -> tuple[dict[str, Counter[str]], list[str]]:
    """Return the counts of each kind of work by column, and a line for each entry that did not simply succeed.

    A command or call that ran and then failed has lost its result. A failed submission or write may have taken effect.
    """
    times = Counter(effects.splitlines())
    last = {(kind, number): rest for kind, number, *rest in map(str.split, ledger.splitlines())}
    counts: dict[str, Counter[str]] = {kind: Counter() for kind in KINDS}
    remarks = []
    for (kind, number), (state, *text) in last.items():
        parts = [f".{index}" for index in range(INSTANCES)] if kind == "batch" else [""]
        ran = [times[f"{kind} {number}{part}"] for part in parts]
        has_lost_result = state == "failed" and any(ran) and kind not in ("batch", "write")
        found = {
            "lost": has_lost_result or (state == "ok" and not all(ran)),
            "doubled": max(ran) > 1,
            "wrong": state == "wrong",
            "hanging": state == "asked",
            "refused": state == "failed" and not has_lost_result,
        }
        verdicts = [column for column, applies in found.items() if applies]
        counts[kind].update(["asked", *["acknowledged"] * (state == "ok"), *verdicts])
        if verdicts:
            remarks.append(f"{kind} {number}: {', '.join(verdicts)}; it took effect {ran} times. {' '.join(text)}")
    return counts, remarks


class Site:
    """Three masters, three agents of which one is behind NAT, the laptop, and an operator's host that never fails."""

    def __init__(self, network: Network, rng: random.Random) -> None:
        self.network, self.rng = network, rng
        self.operator, self.laptop = network.add("ops", 99), network.add("lap", 100)
        self.agents = [network.add("a1", 21), network.add("a2", 22), network.add("a3", 23, behind_nat=True)]
        self.masters: list[Host] = []
        self.replaced = 0

    def say(self, text: str) -> None:
        done = Counter(line.split()[0] for line in self.ledger().splitlines() if line.endswith(" ok"))
        print(f"{time.strftime('%T')}  {text:<52}{'  '.join(f'{kind} {done[kind]}' for kind in KINDS)}", flush=True)

    def ledger(self) -> str:
        return _text(self.laptop.disk / "ledger")

    def audit(self) -> tuple[dict[str, Counter[str]], list[str]]:
        return audit(self.ledger(), "".join(_text(one.disk / "effects") for one in (*self.agents, self.laptop)))

    # -- the operator -------------------------------------------------------------------------------------------------

    def _listed(self) -> tuple[str, ...]:
        return "--masters", ",".join(f"{one.ip}:5050" for one in self.masters)

    def operate(self, *arguments: str) -> str:
        return self.operator.cli(*arguments, "--key-dir", "keys", *self._listed(), limit_s=120)

    def _new_master(self, number: int) -> Host:
        host = self.network.add(f"m{number}", number)
        shutil.copytree(self.operator.disk / "keys", host.disk / "keys")
        return host

    def build(self, workload_options: list[str]) -> None:
        self.operator.cli("init", "--key-dir", "keys")
        self.masters = [self._new_master(number) for number in (1, 2, 3)]
        for host in self.masters:
            host.spawn(*MESOS_ACTOR, *MASTER, *self._listed(), "--initialize")
        self.leader()
        for host in self.agents:
            host.spawn(*MESOS_ACTOR, *shlex.split(self.operate("invite", "agent"))[1:], *AGENT)
        self.laptop.cli(*shlex.split(self.operate("invite", "user", "ada"))[1:])
        wait_until(lambda: len(json.loads(self.operate("agents", "--json"))) == len(self.agents), "agents", pause_s=2)
        shutil.copy(Path(__file__).with_name("ledger_workload.py"), self.laptop.disk / "workload.py")
        self.laptop.spawn(sys.executable, "workload.py", *workload_options)
        wait_until(lambda: all(f"{kind} 0 ok" in self.ledger() for kind in KINDS), "the first work of each kind", 120)

    def leader(self) -> Host:
        found: list[Host] = []

        def is_known() -> bool:
            rows = self.operator.attempt(*MESOS_ACTOR, "masters", "--json", "--key-dir", "keys", *self._listed()).stdout
            leading = [row["master"] for row in json.loads(rows or "[]") if row["leads"]]
            found.extend(one for one in self.masters if f"{one.ip}:5050" in leading)
            return bool(found)

        wait_until(is_known, "a master leads", pause_s=1)
        return found[0]

    def replace_master(self) -> None:
        """Put a new host in the place of the oldest master."""
        old, new = self.masters[0], self._new_master(4 + self.replaced)
        self.say(f"{new.name} replaces {old.name}")
        new.spawn(*MESOS_ACTOR, *MASTER, *self._listed(), "--join")
        wait_until(lambda: "ready:" in new.log.read_text(), f"{new.name} starts")
        self.operate("masters", "add", f"{new.ip}:5050")
        self.masters.append(new)
        self.operate("masters", "remove", f"{old.ip}:5050")
        self.masters.pop(0).switch_off()
        self.replaced += 1

    # -- faults: each lasts for a while, and is over when it returns --------------------------------------------------

    def _last(self, text: str, shortest_s: int, longest_s: int) -> None:
        lasts_s = self.rng.randint(shortest_s, longest_s)
        self.say(f"{text}, {lasts_s} s")
        time.sleep(lasts_s)

    def _cut(self, host: Host, others: list[Host], text: str, longest_s: int = 30) -> None:
        host.cut_from(*others)
        self._last(text, 8, longest_s)
        host.heal()

    def leader_is_alone(self) -> None:
        self._cut(leader := self.leader(), [], f"the leader {leader.name} is cut off")

    def leader_loses_agents(self) -> None:
        self._cut(leader := self.leader(), self.agents, f"the leader {leader.name} is cut from the agents", 40)

    def laptop_reaches_a_follower(self) -> None:
        leader = self.leader()
        follower = self.rng.choice([one for one in self.masters if one is not leader])
        others = [one for one in (*self.masters, *self.agents) if one is not follower]
        self._cut(self.laptop, others, f"the laptop reaches only the follower {follower.name}")

    def agent_is_alone(self) -> None:
        """Too briefly to be given up: its work could then run twice, as documented."""
        self._cut(agent := self.rng.choice(self.agents), [], f"{agent.name} is cut off", 12)

    def agent_moves(self) -> None:
        agent = self.rng.choice(self.agents)
        agent.renumber(self._free_number())
        self._last(f"{agent.name} moves to {agent.ip}", 10, 10)

    def laptop_sleeps(self) -> None:
        self.laptop.sleep()
        self._last("the laptop sleeps", 15, 75)
        self.laptop.wake()

    def laptop_moves(self) -> None:
        self.laptop.renumber(self._free_number())
        self.say(f"the laptop moves to {self.laptop.ip}")

    def _free_number(self) -> int:
        return self.rng.choice(sorted(set(range(101, 250)) - {one.number for one in self.network.hosts.values()}))

    def master_loses_power(self) -> None:
        host = self.rng.choice([self.leader(), self.rng.choice(self.masters)])
        host.switch_off()
        self._last(f"{host.name} has no power", 5, 20)
        host.switch_on()
        starts = host.log.read_text().count("ready:")
        host.spawn(*MESOS_ACTOR, *MASTER, *self._listed())
        wait_until(lambda: host.log.read_text().count("ready:") > starts, f"{host.name} starts again")

    def faults(self) -> Iterator[Callable[[], None]]:
        """Yield all kinds in a drawn order, again and again."""
        kinds = [self.leader_is_alone, self.leader_loses_agents, self.laptop_reaches_a_follower, self.agent_is_alone]
        kinds += [self.agent_moves, self.laptop_sleeps, self.laptop_moves, self.master_loses_power]
        while True:
            yield from self.rng.sample(kinds, len(kinds))

    def torment(self, lasts_s: float, pause_s: float) -> None:
        """Cause one fault after the other, and replace a master at the end of each of the first three quarters."""
        began_s, faults = time.monotonic(), self.faults()
        while (share := (time.monotonic() - began_s) / lasts_s) < 1 or self.replaced < 3:
            (self.replace_master if self.replaced < min(3, int(4 * share)) else next(faults))()
            time.sleep(pause_s)
            self._check_alive()

    def _check_alive(self) -> None:
        """Raises ChildProcessError if a process has ended by itself."""
        programs = dict.fromkeys(self.agents + self.masters, "mesos_actor.apps.daemon") | {self.laptop: "workload.py"}
        for host, program in programs.items():
            if program not in host.run("sh", "-c", "cat /proc/[0-9]*/cmdline | tr -cd [:print:]"):
                raise ChildProcessError(f"the program on {host.name} has ended: {host.log.read_text()[-200:]}")

    def finish(self) -> None:
        """Let the open work end. Raises TimeoutError."""
        self.say("no more faults; the open work ends")
        self.laptop.write("stop", "")
        wait_until((self.laptop.disk / "ended").exists, "the laptop's program ends", END_S)
        wait_until(lambda: not self.audit()[0]["batch"]["lost"], "the batches end", END_S, 1)


def _text(path: Path) -> str:
    return path.read_text() if path.exists() else ""


def keep_logs(network: Network) -> Path:
    kept = Path(tempfile.mkdtemp(prefix="ledger-"))
    for host in network.hosts.values():
        for name in ("log", "ledger", "effects"):
            with contextlib.suppress(FileNotFoundError):
                shutil.copy(host.disk / name, kept / f"{host.name}.{name}")
    return kept


def main() -> int:
    parser = argparse.ArgumentParser(prog="ledger", description="Check that no work is lost on a bad network.")
    parser.add_argument("--minutes", type=float, default=20, help="how long faults go on (20)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="draws the faults (a random one)")
    parser.add_argument("--pause", type=float, default=12, metavar="SECONDS", help="between two faults (12)")
    parser.add_argument("--plant-loss", action="store_true", help="let the actor forget a write, to see the check fail")
    options = parser.parse_args()
    if options.minutes < 0 or options.pause < 0:
        parser.error("--minutes and --pause cannot be negative")
    if why := why_impossible():
        parser.exit(3, f"ledger: {why}\n")
    print(f"seed {options.seed}; starting the hosts", flush=True)
    with Network() as network:
        site, troubles = Site(network, random.Random(options.seed)), []
        try:
            site.build(["--plant-loss"] * options.plant_loss)
            if options.minutes:
                site.torment(60 * options.minutes, options.pause)
            site.finish()
        except (TimeoutError, ChildProcessError, KeyboardInterrupt) as error:
            troubles.append(f"the run broke off: {error or 'interrupted'}")
        counts, remarks = site.audit()
        if not (site.laptop.disk / "effects").exists():
            troubles.append("the actor's state was not read, so all its writes count as lost")
        print(f"\n{'':8}", *(f"{column:>12}" for column in COLUMNS))
        for kind in KINDS:
            print(f"{kind:8}", *(f"{counts[kind][column]:12}" for column in COLUMNS))
        print("", *sorted(remarks, key=lambda line: line.startswith("write"))[:20], *troubles, sep="\n")
        if troubles or any(row[column] for row in counts.values() for column in FAULTY):
            print(f"FAILED with seed {options.seed}; the hosts' logs are in {keep_logs(network)}")
            return 1
    print(f"Nothing was lost or doubled, and {site.replaced} masters were replaced.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
