"""A member's etcd and MongoDB go through everyday actions beside a full queue, while clients write to both."""

import contextlib
import json
import shlex
import shutil
import tomllib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.cluster.separate_hosts import wait_until
from tests.rig.checks import Claim
from tests.rig.faults import processes
from tests.rig.nodes import PROGRAMS
from tests.rig.premises import Layout, Person, Premises, Team
from tests.structure.sources import ROOT

LAYOUT = Layout(masters=1, agents=4, teams=(Team("shop", "nobody", ("alice",)),))
SERVERS = {"etcd": "etcd", "mongo": "mongod"}
MEMBERS = 3
QUORUM = 2
MAX_PAUSE_S = 30
"""MongoDB needs more than 10 s to replace a primary that has lost its power."""
OUTAGE_S = 45
PATIENCE_S = 400
WRITE_PAUSE_S = 0.2
LONGEST_RUN_S = 86_400
MONGO = {
    "name": "mongo",
    "instances": MEMBERS,
    "cpus": 0.5,
    "mem": "1GiB",
    "ports": 1,
    "volume": {"name": "data", "size": "2GiB"},
    "constraints": ["hostname:UNIQUE"],
    "readiness_check": {"tcp": True, "interval": "2s"},
    "update": {"healthy_after": "10s"},
    "kill_grace": "1m",
}
MONGOD_OPTIONS = "--replSet set --dbpath data --bind_ip_all --port $PORT0 --nounixsocket --oplogSize 64 --quiet"


def missing_program() -> str:
    """Return why the scenario cannot run here; empty if it can."""
    if all(map(shutil.which, (*SERVERS.values(), "etcdctl"))):
        return ""
    return "needs etcd, etcdctl and mongod in PATH, and pymongo in the python beside mongod: scripts/release/try-stores"


def write_until_evening(owner: Person, kind: str, addresses: list[str], pause_s: float, python: str = "python3") -> Any:
    """Return the writer's report. The writer ends with the first write that succeeds in the evening."""
    command = (python, PROGRAMS / "writer.py", kind, owner.directory / "stop", pause_s, *addresses)
    return json.loads(owner.host.run(*map(str, command), limit_s=LONGEST_RUN_S))


def judge_writes(kind: str, report: Any) -> Claim:
    return Claim(not report["lost"], f"{kind}: {report['lost']} of {report['writes']} acknowledged writes were lost")


class Stores:
    """The steps of the scenario."""

    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        self._alice = premises.members["alice"]
        mongod = Path(str(shutil.which("mongod")))
        self._python = mongod.with_name("python")
        self._files: dict[str, dict[str, Any]] = {
            "etcd": tomllib.loads((ROOT / "examples/etcd/etcd.toml").read_text()),
            "mongo": MONGO | {"shell": f"exec {mongod} {MONGOD_OPTIONS}"},
        }

    def addresses(self, name: str, port: str = "") -> list[str]:
        rows = self._alice.run(f"mesos-actor endpoints {name} {port and '--port'} {port}").splitlines()[1:]
        return [row.split()[0] for row in rows]

    def _hosts(self, name: str) -> list[str]:
        return [row["hostname"] for row in self._alice.rows(f"endpoints all.{name}")]

    def _await_members(self) -> None:
        def are_ready() -> bool:
            return all(len(self._alice.rows(f"endpoints {name}")) == MEMBERS for name in SERVERS)

        wait_until(are_ready, "all members are ready", PATIENCE_S, pause_s=2)

    def _apply(self, name: str, option: str = "", **changes: Any) -> None:
        self._files[name] |= changes
        (self._premises.shared / f"{name}.json").write_text(json.dumps(self._files[name]))
        self._alice.run(f"mesos-actor apply {name}.json {option}")

    def _roll_out(self, **changes: Any) -> None:
        for option in ("", "--wait"):
            for name in SERVERS:
                self._apply(name, option, **changes)

    def _tell_mongo(self, code: str) -> None:
        prelude = f"from pymongo import MongoClient; hosts = {self.addresses('all.mongo')}\n"
        self._alice.run(f"{self._python} -c {shlex.quote(prelude + code)}")

    def start(self) -> None:
        self._roll_out()
        self._tell_mongo(
            "config = {'_id': 'set', 'members': [{'_id': at, 'host': host} for at, host in enumerate(hosts)]}\n"
            "MongoClient(hosts[0], directConnection=True).admin.command('replSetInitiate', config)\n"
            "MongoClient(hosts, replicaSet='set', w=3).test.start.insert_one({})"
        )
        self._alice.run("mesos-actor submit --name queue --instances 5000 --cpus 0.5 --mem 2GiB --ports 1 -- sleep 30")

    def write(self, name: str) -> Any:
        return write_until_evening(self._alice, name, self.addresses(f"all.{name}"), WRITE_PAUSE_S, str(self._python))

    def update(self) -> None:
        self._roll_out(env={"VERSION": "2"})

    def add_memory(self) -> None:
        self._roll_out(mem="4GiB")

    def run_urgent_jobs(self) -> None:
        self._alice.run("mesos-actor run --priority 1 --instances 16 --cpus 1 --mem 3GiB -- sleep 15")
        self._await_members()  # the jobs need every cpu, so a member above the minimum may have yielded

    def drain_each_host(self) -> None:
        for agent in self._premises.list_nodes("agent"):
            self._premises.operator.run(f"mesos-actor drain {agent.name} --watch; mesos-actor uncordon {agent.name}")
        self._await_members()

    def move_volumes(self) -> None:
        for name in SERVERS:
            (spare,) = set(self._premises.machines).difference(self._hosts(name))
            self._alice.run(f"mesos-actor volume move {name}.data.0 --to {spare} --new-ports")

        etcdctl = f"etcdctl --endpoints {self.addresses('1.etcd')[0]} member"
        member = f"$({etcdctl} list | grep member0 | cut -d, -f1)"
        self._alice.run(f"{etcdctl} update {member} --peer-urls http://{self.addresses('0.etcd', 'peer')[0]}")
        self._tell_mongo(
            "client = MongoClient(hosts[1:], replicaSet='set', w=3)\n"
            "config = client.admin.command('replSetGetConfig')['config']\n"
            "config['members'][0]['host'] = hosts[0]\n"
            "client.admin.command('replSetReconfig', config | {'version': config['version'] + 1})\n"
            "client.test.moved.insert_one({})"
        )
        self._await_members()

    def cut_power_during_update(self) -> None:
        """The update pauses, so that the power goes between two of its stops. During one, any store would be down."""
        for name in SERVERS:
            self._apply(name, env={"VERSION": "3"})
            self._alice.run(f"sleep 1; mesos-actor service pause {name}")
        self._await_members()

        shared_hosts = [host for host in self._hosts("etcd") if host in self._hosts("mongo")]
        (victim,) = (node for node in self._premises.nodes if node.name == shared_hosts[-1])
        with processes.cut_power(self._premises, victim):
            self._alice.run("sleep 1; mesos-actor service resume etcd; mesos-actor service resume mongo")
            self._premises.is_over.wait(OUTAGE_S)
        self._roll_out()


def count_fewest_servers(premises: Premises) -> Counter[str]:
    """Return the fewest processes that each server has had in the hosts' sandboxes, until the evening."""
    fewest = Counter(dict.fromkeys(SERVERS.values(), MEMBERS))
    while not premises.is_evening.wait(0.2):
        running = Counter[str]()
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # the process has ended
                name = (process / "comm").read_text().strip()
                running[name] += name in fewest and b"MESOS_SANDBOX=" in (process / "environ").read_bytes()
        fewest &= running
    return fewest


def play_stores(premises: Premises) -> Iterator[Claim]:
    premises.set_up()
    stores = Stores(premises)
    stores.start()
    fewest = premises.threads.submit(count_fewest_servers, premises)
    writers = {name: premises.threads.submit(stores.write, name) for name in SERVERS}

    steps = (stores.update, stores.add_memory, stores.run_urgent_jobs, stores.drain_each_host, stores.move_volumes)
    for step in (*steps, stores.cut_power_during_update):
        title = step.__name__.replace("_", " ")
        premises.say(title)
        before = {address for name in SERVERS for address in stores.addresses(f"all.{name}")}
        step()
        changed = before.difference(*(stores.addresses(name) for name in SERVERS))
        moved = len(SERVERS) if step == stores.move_volumes else 0
        yield Claim(len(changed) == moved, f"{title}: {len(changed)} members are not at their former address")

    premises.begin_evening()
    for name, server in SERVERS.items():
        report = writers[name].result(PATIENCE_S)
        since_s = report["since_s"] - premises.record.epoch_s
        pause = f"the longest pause was {report['pause_s']:.1f} s, at {since_s:.0f} s"
        yield Claim(fewest.result()[server] >= QUORUM, f"{name}: at least {fewest.result()[server]} members always ran")
        yield judge_writes(name, report)
        yield Claim(report["pause_s"] <= MAX_PAUSE_S, f"{name}: {pause}")
