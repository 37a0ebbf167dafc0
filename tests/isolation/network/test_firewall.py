"""Real rules, in network namespaces of their own: which of them keep the bridge's packets from being forwarded."""

import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from mesos_actor.isolation.health.host import check_firewall
from mesos_actor.isolation.network.commands import NetworkHost, Ran, run_program

pytestmark = pytest.mark.slow

DOCKER = (
    "ipt -P FORWARD DROP; ipt -N DOCKER-USER; ipt -A DOCKER-USER -j RETURN; ipt -A FORWARD -j DOCKER-USER; "
    "ipt -A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; "
    "ipt -A FORWARD -i docker0 ! -o docker0 -j ACCEPT"
)
OF_IPTABLES = {
    DOCKER: True,
    f"{DOCKER}; ipt -I DOCKER-USER -i ma+ -j ACCEPT; ipt -I DOCKER-USER -o ma+ -j ACCEPT": False,
    f"{DOCKER}; ipt -I DOCKER-USER -s 172.16.0.0/12 -j ACCEPT": False,
    f"{DOCKER}; ipt -I DOCKER-USER -j ACCEPT": False,
    f"{DOCKER}; ipt -A INPUT -i ma+ -j ACCEPT; ipt -I DOCKER-USER -s 10.0.0.0/8 -j ACCEPT": True,
    "ipt -A FORWARD -j DROP": True,
    "ipt -P INPUT DROP; ipt -A FORWARD -m conntrack --ctstate INVALID -j DROP": False,
}


def nft(rules: str, sub: str = "") -> str:
    forward = f"chain fw {{ type filter hook forward priority 0; {rules} }}"
    return f"nft 'table inet f {{ chain sub {{ {sub} }}; {forward}; }}'"


def drops(setup: str, root: Path, *programs: str) -> bool:
    if os.geteuid() != 0 or not all(map(shutil.which, ("nft", "unshare", *programs))):
        pytest.skip(f"needs root, nft {' '.join(programs)}")

    def run(argv: Sequence[str], told: str) -> Ran:
        ran = run_program(["unshare", "--net", "sh", "-ec", f'{setup}; exec "$@"', "sh", *argv], told)
        assert ran.status == 0, ran.err
        return ran

    return bool(check_firewall(NetworkHost(run, root), "ma0123abcd-", "172.30.0.0/16").text)


@pytest.mark.parametrize(
    ("setup", "is_dropping"),
    [
        ("true", False),
        (nft("policy drop;"), True),
        (nft("policy accept; ct state invalid drop;"), False),
        (nft("policy accept; ct status dnat accept; jump sub;", sub="counter reject;"), True),
        (nft("policy drop; jump sub;", sub="accept;"), False),
        (nft('policy drop; iifname "ma*" accept;'), False),
        (nft("policy drop; iifname vmap { eth0 : jump sub };", sub="ip daddr 172.30.0.0/16 accept;"), False),
        (nft("policy drop; ip saddr 172.16.0.0/12 drop;"), True),
        (nft("policy drop;").replace("inet", "ip6"), False),
    ],
)
def test_rules_of_nftables(tmp_path: Path, setup: str, is_dropping: bool) -> None:
    assert drops(setup, tmp_path) is is_dropping


@pytest.mark.parametrize("program", ["iptables-nft", "iptables-legacy"])
@pytest.mark.parametrize(("setup", "is_dropping"), OF_IPTABLES.items(), ids=range(len(OF_IPTABLES)))
def test_rules_of_iptables(tmp_path: Path, program: str, setup: str, is_dropping: bool) -> None:
    names = tmp_path / "proc/net/ip_tables_names"
    names.parent.mkdir(parents=True)
    names.write_text("filter\n" if program == "iptables-legacy" else "")

    assert drops(setup.replace("ipt ", f"{program} "), tmp_path, program) is is_dropping
