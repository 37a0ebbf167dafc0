"""Writes and reads of the registry, whose history must be linearizable (programs/registers.py)."""

from collections import Counter

import msgspec

from tests.rig.checks import Claim, claim_none
from tests.rig.nodes import Node, program
from tests.rig.premises import Premises
from tests.rig.programs.registers import Op, register_errors

LIMIT_S = 120


class Registers:
    def __init__(self, premises: Premises) -> None:
        self._history = premises.shared / "results/weights.json"
        command = program("registers", premises.addresses, "keys", premises.shared / "stop", self._history)
        self._writer = Node("client", "registers", premises.operator.host, command)
        premises.start(self._writer)

    def finish(self) -> list[Claim]:
        self._writer.wait_for_success(LIMIT_S)
        history = msgspec.json.decode(self._history.read_bytes(), type=list[Op])
        done = Counter(op.kind for op in history if op.outcome == "ok")
        return [
            Claim(done["write"] > 0 and done["read"] > 0, f"{done['write']} weights written, and {done['read']} read"),
            claim_none("weights whose history is not linearizable", register_errors(history)),
        ]
