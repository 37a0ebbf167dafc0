"""The sockets at which a node's ranks find PMI, and the variables that name them.

Every step and every rank of a gang loads this, and few use MPI. So it imports little, and only waits for a first byte.
"""

import _socket  # `socket` takes a third of the time of a rank's wrapper
import os
import select
import sys
lazy import site
lazy import socket
lazy from collections.abc import Callable, Mapping

from mesos_actor.features.pmi.world import World
from mesos_actor.protocol import environment
lazy from mesos_actor.features.pmi.shell.server import NodeServer

_URI_VERSIONS = ("2", "21", "3", "4", "41")
"""A PMIx client looks for the variable of the newest protocol that it knows."""
_PMIX_PATIENCE_S = 600


class Endpoints:
    """The sockets at which one node's MPI ranks reach their PMI server. Create this before the ranks start, and then
    call `serve` in a thread or process of its own. Raises OSError.
    """

    def __init__(self, world: World, node: int) -> None:
        self.world = world
        self.node = node
        self._pmix_listener = _socket.socket(_socket.AF_INET, _socket.SOCK_STREAM)
        self._pmix_listener.bind(("127.0.0.1", 0))
        self._pmix_listener.listen(_socket.SOMAXCONN)
        self._pmi1_sockets: dict[int, _socket.socket] = {}
        self._exit_reader, self._exit_writer = os.pipe()

    def open_rank(self, rank: int) -> int:
        """Return a descriptor for the rank to inherit. The caller closes it."""
        self._pmi1_sockets[rank], theirs = _socket.socketpair()
        return theirs.detach()

    def add_variables(self, env: Mapping[str, str], rank: int, descriptor: int) -> dict[str, str]:
        """Return the whole environment of a rank."""
        return {**self._library_settings(env), **env, **self._rank_variables(rank, descriptor)}

    def _library_settings(self, env: Mapping[str, str]) -> dict[str, str]:
        settings = {
            "MPIR_CVAR_PMI_VERSION": "1",  # MPICH 5 refuses to choose between two offers
            "OMPI_MCA_schizo": "^orte",  # with this part, Open MPI 4 runs alone under a launcher that it does not know
        }
        is_on_loopback = self.world.hub_host.startswith("127.")
        if is_on_loopback:  # all nodes are on this host, which may have no other interface
            settings["OMPI_MCA_btl_tcp_if_include"] = "lo"

        # Open MPI 4 names its files in /dev/shm by host and local rank, so those of two nodes on a host would collide.
        addresses = env.get(environment.GANG_HOSTS, "").split(",")
        if is_on_loopback or len(set(addresses)) < len(addresses):
            for component in ("btl_vader", "osc_sm", "osc_rdma"):
                settings[f"OMPI_MCA_{component}_backing_directory"] = env[environment.SANDBOX]
        return settings

    def _rank_variables(self, rank: int, descriptor: int) -> dict[str, str]:
        own = {
            "PMI_FD": str(descriptor),
            "PMI_RANK": str(rank),
            "PMI_SIZE": str(self.world.size),
            "PMIX_NAMESPACE": self.world.name,
            "PMIX_RANK": str(rank),
            "PMIX_HOSTNAME": self.world.hosts[self.node],
            "PMIX_SECURITY_MODE": "native",
            "PMIX_GDS_MODULE": "hash",  # the stores in shared memory differ between releases
            "PMIX_BFROP_BUFFER_TYPE": "PMIX_BFROP_BUFFER_NON_DESC",
            # The library is loaded while the first rank waits. Open MPI 5 would run alone if that gave up.
            "PMIX_MCA_ptl_base_handshake_wait_time": str(_PMIX_PATIENCE_S),
        }
        port = self._pmix_listener.getsockname()[1]
        for version in _URI_VERSIONS:
            own[f"PMIX_SERVER_URI{version}"] = f"pmix-server.0;tcp4://127.0.0.1:{port}"
        return own

    def report_exit(self, rank: int, status: int) -> None:
        """Tell `serve` that a rank has ended."""
        os.write(self._exit_writer, b"%d %d\n" % (rank, status))

    def stop(self) -> None:
        """Make `serve` return, once it has passed the exits on."""
        os.close(self._exit_writer)

    def serve(self, env: Mapping[str, str], on_abort: Callable[[int, str], None], *, has_hub: bool = False) -> None:
        """Serve the ranks until `stop`. `env` is theirs. `on_abort` gets an exit status and a reason, at most once, and
        must end them. With `has_hub`, this node listens at the hub's address."""
        if not self._await_first_use():
            return

        try:
            if sys.flags.no_site:  # a rank's wrapper starts without the installed packages
                site.main()
            server = NodeServer(self.world, self.node, env, on_abort, has_hub=has_hub)
            pmi1_sockets = {rank: socket.socket(fileno=bare.detach()) for rank, bare in self._pmi1_sockets.items()}
            with socket.socket(fileno=self._pmix_listener.detach()) as pmix_listener:
                server.run(pmi1_sockets, pmix_listener, self._exit_reader)
        except Exception as error:  # the ranks would wait for ever
            on_abort(1, f"the PMI server has failed: {error!r}")
            raise

        os.close(self._exit_reader)

    def _await_first_use(self) -> bool:
        """Return False if `stop` comes first."""
        sockets = {connection.fileno(): connection for connection in self._pmi1_sockets.values()}
        waiting = select.poll()
        waiting.register(self._exit_reader, select.POLLHUP)  # the exits stay in the pipe
        for descriptor in (*sockets, self._pmix_listener.fileno()):
            waiting.register(descriptor, select.POLLIN)

        while True:
            for descriptor, _ in waiting.poll():
                if descriptor == self._exit_reader:
                    return False
                if descriptor not in sockets or sockets[descriptor].recv(1, _socket.MSG_PEEK):
                    return True
                waiting.unregister(descriptor)  # the rank has closed it
