"""The built-in checks of a host. Each returns its condition, with an empty text if all is well, and may block."""

import os
from pathlib import Path

from mesos_actor.isolation.network.commands import NetworkError, NetworkHost
from mesos_actor.isolation.network.firewall import dropping_chain
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.health import FIREWALL, NOEXEC, HostMeasured


def check_noexec(work_dir: Path) -> ReportCondition:
    """Check that tasks can run the programs in their sandboxes and images. `work_dir` need not exist yet."""
    for path in (work_dir, *work_dir.parents):
        try:
            flags = os.statvfs(path).f_flag
        except OSError:
            continue  # a directory that is lost or broken has conditions of its own
        if flags & os.ST_NOEXEC:
            text = f"{work_dir} is mounted with noexec, so tasks cannot run their own programs or images"
            return ReportCondition(NOEXEC, text, blocks_launches=True)
        break
    return ReportCondition(NOEXEC)


def check_firewall(host: NetworkHost, link_prefix: str, subnet: str) -> ReportCondition:
    """Check that no other firewall drops what is forwarded to and from the agent's links, which are in `subnet`."""
    try:
        chain = dropping_chain(host, link_prefix, subnet)
    except NetworkError:
        # Rules that cannot be read are no evidence. If `nft` is broken, each launch on the bridge says so.
        chain = ""
    text = f"the firewall drops forwarded packets in {chain}, so no work on the network bridge starts there"
    return ReportCondition(FIREWALL, text if chain else "")


def measure_host() -> HostMeasured:
    """Return the host's load and free memory."""
    _, load, _ = os.getloadavg()
    return HostMeasured(round(load * 1_000), os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))
