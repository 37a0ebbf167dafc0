"""The interface of a provider of pool hosts, and a helper with which providers run programs.

The port makes a provider for each call, in a thread of its own. So a method may block, and keeps no state.
"""

import os
import tempfile
from collections.abc import Collection, Mapping, Sequence
from typing import ClassVar, NamedTuple, Protocol

from mesos_actor.protocol.messages.hosts import ProviderVerdict
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.runtime.system.operator_programs import read_end, run_operator_program

MAX_OUTPUT_BYTES = 4 << 20
"""The most output that a provider's program may print."""


class ProviderError(Exception):
    """The error of a failed call to a provider of hosts. The text has the provider's own words, and `status`
    shows it. The call may have had its effect all the same.
    """

    verdict: ClassVar[ProviderVerdict] = ""


class ProviderRefused(ProviderError):
    """The error of a call that has certainly had no effect."""

    verdict = "refused"


class ProviderBusy(ProviderError):
    """The error of a call that was turned away for now, before it had any effect. The pool repeats it."""

    verdict = "busy"


ERRORS_BY_STATUS = {os.EX_TEMPFAIL: ProviderBusy, os.EX_UNAVAILABLE: ProviderRefused}
"""The exit statuses by which a program says that it has had no effect (sysexits.h)."""


class PoolFacts(NamedTuple):
    """The facts about a pool that its provider gets besides its own table of the pool's file."""

    cluster_id: str
    pool: str
    resources: Resources
    """The resources of each host."""
    lifetime_s: int
    """How long a host lasts; 0: until it is terminated."""
    timeout_s: float
    """The time within which the call must be over."""


class Provider(Protocol):
    """The interface of a provider that launches, lists and terminates a pool's machines. It knows instances by the
    names of their hosts, which are never used twice. Each method raises ProviderError.
    """

    def launch(self, host: str, script: str) -> str | None:
        """Ask for one instance that runs the shell script, and mark it with the cluster, the pool and `host`. Return
        its id, if `terminate` has a use for that."""

    def list_hosts(self) -> Collection[str] | None:
        """Return the hosts of this cluster and pool whose instances wait, run or could run again. None: this provider
        cannot tell."""

    def terminate(self, host: str, instance_id: str = "") -> str | None:
        """End the instance that `launch` has named, or else every one that has the three marks. It is no error if there
        is none. Return the id of an instance only if the provider has confirmed its end."""


def run_program(argv: Sequence[str], timeout_s: float, variables: Mapping[str, str] = {}, stdin: str = "") -> str:
    """Run a program, and return its output. Raises ProviderError, with the end of what it has printed."""
    # An agent that inherited the master's settings would use its keys, port and directory.
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("MESOS_ACTOR_")}

    # What the program leaves in the background would keep a pipe open.
    with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
        try:
            status, failure, _ = run_operator_program(
                argv,
                timeout_s=timeout_s,
                env={**inherited, **variables},
                stdin=stdin.encode(),
                stdout=output,
                stderr=errors,
                may_leave_processes=True,  # such as the agent that it was to start
            )
        except OSError as error:
            raise ProviderRefused(f"{argv[0]}: {error.strerror}") from None

        if failure:
            words = read_end(errors) or read_end(output)
            error_class = ERRORS_BY_STATUS.get(status, ProviderError)
            raise error_class(f"{words} ({failure})" if words else failure)

        printed = os.pread(output.fileno(), MAX_OUTPUT_BYTES + 1, 0)

    if len(printed) > MAX_OUTPUT_BYTES:
        raise ProviderError(f"the provider printed more than {MAX_OUTPUT_BYTES >> 20} MiB")
    return printed.decode(errors="replace")
