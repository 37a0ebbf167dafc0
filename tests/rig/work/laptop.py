"""A laptop's commands, calls, batches and writes to an actor (programs/laptop.py). None may be lost or doubled."""

import shlex
import shutil
import sys
from collections import Counter
from collections.abc import Iterator

from tests.cluster.separate_hosts import wait_until
from tests.rig.checks import Claim
from tests.rig.ledger import count_effects
from tests.rig.nodes import PROGRAMS
from tests.rig.premises import Premises
from tests.rig.programs.laptop import INSTANCES

KINDS = ("run", "command", "call", "batch", "write")
FAULTY = ("lost", "doubled", "wrong", "hanging")
LIMIT_S = 180


def audit(requests: str, effects: Counter[str]) -> tuple[dict[str, Counter[str]], list[str]]:
    """Return the counts of each kind of work by column, and a line for each entry that did not simply succeed.

    A command or call that ran and then failed has lost its result. A failed submission or write may have taken effect.
    """
    last = {(kind, number): rest for kind, number, *rest in map(str.split, requests.splitlines())}
    counts: dict[str, Counter[str]] = {kind: Counter() for kind in KINDS}
    remarks = []
    for (kind, number), (state, *text) in last.items():
        parts = [f".{index}" for index in range(INSTANCES)] if kind == "batch" else [""]
        ran = [effects[f"{kind} {number}{part}"] for part in parts]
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


class Laptop:
    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        self._requests = premises.shared / "results/requests"
        self._requests.touch()

        host = premises.add_host("laptop")
        premises.operator.run("mesos-actor access set ada --users :agent --rights all")
        host.run(*shlex.split(premises.operator.run("mesos-actor invite user ada")))
        shutil.copy(PROGRAMS / "laptop.py", host.disk)  # so that no agent can import it
        variables = (f"RIG_SHARED={premises.shared}", "PYTHONFAULTHANDLER=1")
        self._node = premises.add_client(host, ("env", *variables, sys.executable, "laptop.py"))
        wait_until(self._has_done_each_kind, "the first work of each kind", LIMIT_S)

    def _has_done_each_kind(self) -> bool:
        self._node.check_alive()
        return all(f"{kind} 0 ok" in self._requests.read_text() for kind in KINDS)

    def _audit(self) -> tuple[dict[str, Counter[str]], list[str]]:
        return audit(self._requests.read_text(), count_effects(self._premises.ledger.read_text()))

    def _show_stacks(self) -> None:
        """List the laptop's processes, and abort its commands. Their stacks then appear in `laptop.log`."""
        host = self._node.host
        self._premises.say(host.attempt("ps", "-eLo", "pid,ppid,etimes,stat,wchan,args").stdout)
        host.attempt("pkill", "-ABRT", "-f", "[-]m mesos_actor")

    def finish(self) -> Iterator[Claim]:
        try:
            self._node.wait_for_success(LIMIT_S)
            wait_until(lambda: not self._audit()[0]["batch"]["lost"], "the batches end", LIMIT_S, 1)
        except TimeoutError as error:  # the audit names the work that hangs
            yield Claim(holds=False, text=str(error))

        counts, remarks = self._audit()
        if any(row["hanging"] for row in counts.values()):
            self._show_stacks()
        for remark in remarks:
            self._premises.say(remark)
        for kind, row in counts.items():
            text = ", ".join(f"{count} {column}" for column, count in row.items())
            yield Claim(not any(row[column] for column in FAULTY), f"{kind}: {text}")
