"""What an operator does to hosts while they work."""

import contextlib
import time
from collections.abc import Generator

from mesos_actor.simulation.judge.record import (
    NEVER,
    Cordon,
    Stop,
    TroubleKind,
)
from tests.cluster.separate_hosts import wait_until
from tests.rig.faults.processes import cut_power
from tests.rig.nodes import Node
from tests.rig.premises import Premises

REQUEST_LIMIT_S = 120
DRAINS = ((0, ""), (1, ""), (0, "--force --max-grace 100ms"))
"""Deadlines in seconds, with further options."""
REBOOT_DRAIN_S = 60


def _request(premises: Premises, words: str) -> None:
    premises.operator.run(f"timeout {2 * REQUEST_LIMIT_S} mesos-actor {words} --timeout {REQUEST_LIMIT_S}s")


@contextlib.contextmanager
def _keep_work_away(premises: Premises, entry: Cordon, request: str, lifting_request: str) -> Generator[None]:
    premises.record.cordons.append(entry)
    _request(premises, f"{request} {entry.host}")
    entry.done_s = premises.now_s()
    yield
    entry.lifting_s = premises.now_s()
    _request(premises, f"{lifting_request} {entry.host}")
    entry.lifted_s = premises.now_s()


def cordon(premises: Premises, agent: Node, kills_after_s: float = NEVER) -> contextlib.AbstractContextManager[None]:
    entry = Cordon(sent_s=premises.now_s(), host=agent.name, deadline_s=premises.now_s() + kills_after_s)
    return _keep_work_away(premises, entry, "cordon", "uncordon")


@contextlib.contextmanager
def cut_power_and_uncordon(premises: Premises, agent: Node) -> Generator[None]:
    """A host rests after its third crash. Without the request, the later cuts would meet no task."""

    def end_rest() -> bool:
        (row,) = (row for row in premises.operator.rows("agents") if row["hostname"] == agent.name)
        if "has crashed" in str(row):
            premises.say(f"{agent.name} rests, and is uncordoned")
            entry = Cordon(sent_s=premises.now_s(), host=agent.name, lifting_s=premises.now_s())
            premises.record.cordons.append(entry)
            _request(premises, f"uncordon {agent.name}")
            entry.lifted_s = premises.now_s()
            return False
        return bool(row["state"] == "active")

    with premises.away(agent):
        with cut_power(premises, agent):
            yield
        wait_until(end_rest, f"{agent.name} takes work again")


def schedule_maintenance(premises: Premises, agent: Node) -> contextlib.AbstractContextManager[None]:
    entry = Cordon(sent_s=premises.now_s(), host=agent.name, is_maintenance=True)
    return _keep_work_away(premises, entry, "maintenance schedule", "maintenance cancel")


@contextlib.contextmanager
def drain(premises: Premises, agent: Node) -> Generator[None]:
    """Half of the drains must complete. The others are called off."""
    deadline_s, options = premises.rng.choice(DRAINS)
    watch = premises.rng.choice(("--watch", ""))

    def request_drain() -> bool:
        try:
            _request(premises, f"drain {agent.name} --deadline {deadline_s}s {options} {watch}")
        except ChildProcessError as error:
            if "it is drained when it returns" not in str(error):
                raise
            return False  # another fault has hit the host, so the operator watches again
        return True

    with cordon(premises, agent, deadline_s):
        wait_until(request_drain, f"{agent.name} is drained", 2 * REQUEST_LIMIT_S, pause_s=1)
        yield


@contextlib.contextmanager
def drain_and_reboot(premises: Premises, agent: Node) -> Generator[None]:
    with cordon(premises, agent, REBOOT_DRAIN_S):
        _request(premises, f"drain {agent.name} --deadline {REBOOT_DRAIN_S}s --watch")
        with cut_power(premises, agent):
            yield


@contextlib.contextmanager
def reboot_in_turn(premises: Premises, *agents: Node) -> Generator[None]:
    for agent in agents:
        start_s = premises.now_s()
        agent.host.cli("stop", "--work-dir", agent.name, limit_s=REQUEST_LIMIT_S)
        stop = Stop(start_s, premises.now_s())
        with cut_power(premises, agent):
            premises.machines[agent.name].stops += (stop,)
        time.sleep(5)
    yield


@contextlib.contextmanager
def lose_host(premises: Premises, agent: Node) -> Generator[None]:
    """The host is switched off for good, and the operator declares it gone."""

    def is_unreachable() -> bool:
        states = {row["hostname"]: row["state"] for row in premises.operator.rows("agents")}
        return "unreachable" in states[agent.name]

    with premises.trouble(TroubleKind.LOSS, agent.name) as trouble:
        premises.machines[agent.name].gone_s = trouble.start_s
        agent.host.switch_off()
    premises.nodes.remove(agent)
    yield
    wait_until(is_unreachable, f"{agent.name} is unreachable", limit_s=120, pause_s=5)

    removal = Cordon(sent_s=premises.now_s(), host=agent.name, is_removal=True)
    premises.record.cordons.append(removal)
    _request(premises, f"gone {agent.name} --lose results")
    removal.done_s = premises.now_s()


@contextlib.contextmanager
def replace_master(premises: Premises, old: Node) -> Generator[None]:
    new = premises.make_master()
    premises.start(new, options=["--join"])
    _request(premises, f"masters add {new.host.ip}:5050")
    premises.nodes.append(new)
    yield
    with premises.away(old):
        _request(premises, f"masters remove {old.host.ip}:5050")
    premises.nodes.remove(old)
    old.host.switch_off()
