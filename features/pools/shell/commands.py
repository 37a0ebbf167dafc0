"""The provider of pool hosts that runs the operator's own commands, on the leading master."""

from mesos_actor.features.pools.names import slot_of
from mesos_actor.features.pools.shell.provider import PoolFacts, run_program
from mesos_actor.features.pools.spec import CommandTable


class CommandProvider:
    """A `Provider` that starts and ends hosts with the operator's shell commands. Values reach the commands as
    variables, so nothing needs quoting.
    """

    def __init__(self, table: CommandTable, facts: PoolFacts) -> None:
        self._table = table
        self._facts = facts

    def launch(self, host: str, script: str) -> None:
        self._run(self._table.launch, POOL_HOST=host, POOL_SLOT=str(slot_of(host)), POOL_SCRIPT=script)

    def list_hosts(self) -> list[str] | None:
        return self._run(self._table.list).split() if self._table.list else None

    def terminate(self, host: str, instance_id: str = "") -> None:
        self._run(self._table.terminate, POOL_HOST=host, POOL_SLOT=str(slot_of(host)))

    def _run(self, line: str, **variables: str) -> str:
        variables |= {"POOL_CLUSTER": self._facts.cluster_id, "POOL_NAME": self._facts.pool}
        return run_program(["/bin/sh", "-ec", line], self._facts.timeout_s, variables)
