"""Schedulers that run on their users' hosts, and that faults may hit too (programs/frameworks.py)."""

from mesos_actor.simulation.judge.record import (
    NEVER,
)
from tests.cluster.separate_hosts import wait_until
from tests.rig.checks import Claim, claim_none
from tests.rig.ledger import count_effects
from tests.rig.nodes import Node, program
from tests.rig.premises import Premises
from tests.rig.programs.frameworks import read_histories
from tests.rig.work.updates import judge

NAMES = ("custom-0", "custom-1", "batch-0", "service-0")
LIMIT_S = 90


class Frameworks:
    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        self._nodes: list[Node] = []
        premises.record.has_other_frameworks = True
        for name in NAMES:
            command = program("frameworks", premises.shared, name, premises.addresses, "keys")
            self._nodes.append(premises.add_client(premises.add_host(name, has_cluster_key=True), command))
        wait_until(lambda: all(name in premises.ledger.read_text() for name in NAMES), "each has run a task", LIMIT_S)

    def finish(self) -> list[Claim]:
        premises = self._premises
        histories = []
        for node in self._nodes:
            node.wait_for_success(LIMIT_S)
            histories += read_histories(premises.shared / f"{node.name}.history")

        drained = {cordon.host for cordon in premises.record.cordons if cordon.deadline_s < NEVER}
        drained_ids = [row["agent_id"] for row in premises.operator.rows("agents") if row["hostname"] in drained]
        effects = count_effects(premises.ledger.read_text())
        verdict = judge(histories, lambda task: effects[task], drained_ids)
        summary = (
            f"frameworks launched {verdict.launched} tasks, with {verdict.batches} batches; {verdict.given_up} were "
            f"given up, and {verdict.told_lost} never ran: {verdict.reasons}"
        )
        return [
            Claim(0 < verdict.launched == verdict.ended + verdict.given_up, summary),
            claim_none("tasks lost", verdict.lost),
            claim_none("tasks that ran twice", verdict.twice),
            claim_none("untrue status updates", verdict.untrue),
        ]
