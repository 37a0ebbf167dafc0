"""What is checked after every run, whatever its work and its faults were."""

import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.record import (
    Record,
    TroubleKind,
)
from mesos_actor.simulation.judge.verdict import judge
from tests.rig.leaders import Lead, terms_with_two_leaders
from tests.rig.ledger import HistoryRow, add_history, add_launches, add_lost_launches, add_pulls, read_ledger
from tests.rig.nodes import program
from tests.rig.premises import Premises

SETTLE_S = 90
MAX_SHOWN = 10


class Claim(NamedTuple):
    holds: bool
    text: str


def claim_none(what: str, errors: Sequence[str]) -> Claim:
    return Claim(not errors, "\n    ".join([f"{len(errors)} {what}", *errors[:MAX_SHOWN]]))


def complete_record(premises: Premises) -> Record:
    record = premises.record
    record.end_s = premises.now_s()
    record.processes = read_ledger(premises.ledger.read_text().splitlines(), record)
    rows = premises.operator.rows(f"history --limit 0 --since {premises.start_time}")
    history = msgspec.convert(rows, list[HistoryRow])
    add_history(record, history, premises.rented_names)
    add_launches(record, history)
    add_lost_launches(record)
    add_pulls(record, history, premises.rented_names)
    return record


def check_promises(record: Record) -> list[Claim]:
    breaches = judge(record)
    facts = Facts(record)
    steps = list(facts.steps())
    calm_share = sum(facts.is_calm(*step) for step in steps) / len(steps)
    text = f"{len(breaches)} promises broken to {len(record.jobs)} jobs with {len(facts.instance_of)} processes"
    summary = Claim(not breaches and bool(facts.instance_of), f"{text}; waits judged for {calm_share:.0%} of the time")
    return [summary, *(Claim(holds=False, text=str(breach)) for breach in breaches)]


def check_cluster(premises: Premises) -> Iterator[Claim]:
    leads = premises.list_leads()
    yield claim_none("terms with two leaders", terms_with_two_leaders(leads))
    yield Claim(bool(leads), _describe_elections(premises.record, leads))
    yield claim_none("differences between the masters", _wait_for_none(lambda: _compare_masters(premises)))
    yield claim_none("agents missing or unexpected", _wait_for_none(lambda: _compare_agents(premises)))
    yield claim_none("processes of ended jobs", _wait_for_none(lambda: _find_orphans(premises)))

    ended = [node.name for node in premises.nodes if node.kind != "client" and node.has_ended()]
    yield claim_none("masters and agents that ended by themselves", ended)
    crashed = [host.name for host in premises.network.hosts.values() if "Traceback" in host.log.read_text()]
    yield claim_none("hosts with tracebacks", crashed)


def _describe_elections(record: Record, leads: Sequence[Lead]) -> str:
    starts_s = [lead.at_s - record.epoch_s for lead in leads]
    gaps_s = []
    for trouble in record.troubles:
        during_s = [time_s for time_s in starts_s if trouble.start_s < time_s <= trouble.end_s]
        if trouble.kind is TroubleKind.LEADER and during_s:
            gaps_s.append(during_s[0] - trouble.start_s)

    text = f"{len({lead.term for lead in leads})} terms with a leader"
    if gaps_s:
        text += f"; a takeover during a fault took {statistics.median(gaps_s):.1f} s, at most {max(gaps_s):.1f} s"
    return text


def _wait_for_none(find_errors: Callable[[], list[str]]) -> list[str]:
    """Return the errors that remain when the cluster has had time to settle."""
    deadline_s = time.monotonic() + SETTLE_S
    while (errors := find_errors()) and time.monotonic() < deadline_s:
        time.sleep(1)
    return errors


def _compare_masters(premises: Premises) -> list[str]:
    return premises.operator.host.run(*program("agreement", premises.addresses, "keys")).splitlines()


def _compare_agents(premises: Premises) -> list[str]:
    rows = [row for row in premises.operator.rows("agents") if row["hostname"] not in premises.rented_names]
    found = sorted((row["hostname"], row["state"]) for row in rows if row["state"] != "gone")
    expected = sorted((agent.name, "active") for agent in premises.list_nodes("agent"))
    return [] if found == expected else [f"the leader has {found}, and not {expected}"]


def _find_orphans(premises: Premises) -> list[str]:
    live = {row["framework_id"] for row in premises.operator.rows("frameworks") if row["state"] != "removed"}
    search = r"cat /proc/[0-9]*/environ | tr '\0' '\n' | sed -n 's/^MESOS_FRAMEWORK_ID=//p'"
    orphans = []
    for host in {agent.host for agent in premises.list_nodes("agent")}:
        job_ids = host.run("sh", "-c", search).split()
        orphans += [f"of {job_id} on {host.name}" for job_id in job_ids if job_id not in live]
    return orphans
