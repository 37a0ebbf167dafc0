"""Finds another program's firewall that drops forwarded packets, as those of Docker, ufw and firewalld do.

A packet must pass every table, so the agent's own table cannot accept what another one drops. The rules are not
simulated: `nft` cannot even show all that `iptables` has written. A table counts as dropping if a packet that meets no
rule's condition is dropped, and no rule on the way names the agent's links or its subnet.

Formats: libnftables-json(5), iptables-save(8).
"""

import ipaddress
import json
import shlex
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

import msgspec

from mesos_actor.isolation.network.commands import NetworkError, NetworkHost

_VERDICTS = {"accept": "accept", "drop": "drop", "reject": "drop", "return": "return"}
_NO_CONDITIONS = {"counter", "log", "jump", "goto", *_VERDICTS}
"""The statements of an nftables rule that apply to every packet."""
_LEGACY_OPTIONS = {"-j", "-g", "--reject-with", "-m", "--comment"}
"""The options of an iptables rule that apply to every packet. A module that matches anything has further options."""
MAX_DEPTH = 16
"""The kernel's limit on nested jumps."""


class Rule(msgspec.Struct, frozen=True):
    """The parts of a firewall rule that decide whether it drops forwarded packets."""

    is_conditional: bool
    verdict: str = ""
    """`accept`, `drop`, `return`, or empty."""
    target: str = ""
    """The chain to which it jumps."""
    words: tuple[str, ...] = ()
    """All names and networks in it."""


class Table(msgspec.Struct):
    """The chains and rules of one table of another program's firewall."""

    name: str
    policies: dict[str, str] = {}
    """Chain on the forward hook -> `accept` or `drop`."""
    chains: dict[str, list[Rule]] = {}
    set_words: list[str] = []
    """The names and networks in its named sets."""


def dropping_chain(host: NetworkHost, link_prefix: str, subnet: str) -> str:
    """Describe a chain that drops the packets of the links that begin with `link_prefix`; empty if there is none.
    Blocks. Raises NetworkError."""
    network = ipaddress.IPv4Network(subnet)
    for table in (*_nft_tables(host), *_legacy_tables(host)):
        for chain, policy in table.policies.items():
            if (_default_verdict(table, chain) or policy) != "drop":
                continue
            words = (*_words_from(table, chain), *table.set_words)
            if not any(_names_us(word, link_prefix, network) for word in words):
                return f"chain {chain} of {table.name}"
    return ""


def _default_verdict(table: Table, chain: str, depth: int = 0) -> str:
    """What the chain does to a packet that meets no condition; empty if it decides nothing."""
    for rule in table.chains.get(chain, ()):
        if rule.is_conditional:
            continue
        if rule.verdict == "return":
            break

        verdict = rule.verdict
        if rule.target in table.chains and depth < MAX_DEPTH:
            verdict = _default_verdict(table, rule.target, depth + 1)
        if verdict:
            return verdict
    return ""


def _words_from(table: Table, first: str) -> Iterator[str]:
    """Yield the words of the rules that may let a packet pass, in the chains that it can reach from `first`."""
    reached = [first]
    for chain in reached:
        for rule in table.chains.get(chain, ()):
            if rule.verdict != "drop":
                yield from rule.words
            reached += {word for word in rule.words if word in table.chains and word not in reached}


def _names_us(word: str, link_prefix: str, subnet: ipaddress.IPv4Network) -> bool:
    if word.startswith(link_prefix) or (word.endswith(("*", "+")) and link_prefix.startswith(word[:-1])):
        return True
    try:
        return "/" in word and subnet.overlaps(ipaddress.IPv4Network(word, strict=False))
    except ValueError:
        return False


# -- nftables, also as written by iptables-nft ------------------------------------------------------------------------


def _nft_tables(host: NetworkHost) -> Iterator[Table]:
    """Yield other programs' tables that have a chain on the forward hook of IPv4."""
    chains = [item["chain"] for item in _nft_list(host, "chains") if "chain" in item]
    forwarding = [chain for chain in chains if chain.get("hook") == "forward" and chain["family"] in ("ip", "inet")]
    for family, name in dict.fromkeys((chain["family"], chain["table"]) for chain in forwarding):
        if not name.startswith("mesos_actor_"):
            yield _nft_table(f"table {family} {name}", _nft_list(host, "table", family, name))


def _nft_list(host: NetworkHost, *what: str) -> list[dict[str, Any]]:
    try:
        items: list[dict[str, Any]] = json.loads(host.output_of("nft", "--json", "list", *what))["nftables"]
    except (ValueError, KeyError) as error:
        raise NetworkError(f"cannot read what `nft list {what[0]}` prints: {error}") from None
    return items


def _nft_table(name: str, items: list[dict[str, Any]]) -> Table:
    table = Table(name)
    for item in items:
        if "rule" in item:
            table.chains.setdefault(item["rule"]["chain"], []).append(_nft_rule(item["rule"].get("expr", [])))
        elif "set" in item or "map" in item:
            table.set_words += _nft_words(item)
        elif "chain" in item and item["chain"].get("hook") == "forward":
            table.policies[item["chain"]["name"]] = item["chain"].get("policy", "accept")
    return table


def _nft_rule(statements: list[Any]) -> Rule:
    verdict = target = ""
    is_conditional = False
    for statement in statements:
        # What nft cannot express in JSON is a text, or `xt` with no content.
        kind, value = next(iter(statement.items())) if isinstance(statement, dict) else ("", None)
        if kind == "xt" and value and value.get("name") in ("REJECT", "comment"):
            kind = "reject" if value["name"] == "REJECT" else "log"

        is_conditional = is_conditional or kind not in _NO_CONDITIONS
        verdict = _VERDICTS.get(kind, verdict)
        if kind in ("jump", "goto") and value:
            target = value["target"]
    return Rule(is_conditional, verdict, target, tuple(_nft_words(statements)))


def _nft_words(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict) and isinstance(value.get("addr"), str) and "len" in value:
        yield str(ipaddress.ip_network((value["addr"], value["len"]), strict=False))
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from _nft_words(inner)


# -- iptables-legacy --------------------------------------------------------------------------------------------------


def _legacy_tables(host: NetworkHost) -> Iterator[Table]:
    # Listing a table that is not in use would load its kernel module.
    if "filter" not in host.text("/proc/net/ip_tables_names").split() or not host.has_program("iptables-legacy-save"):
        return

    table = Table("iptables-legacy")
    for line in host.output_of("iptables-legacy-save", "-t", "filter").splitlines():
        if line.startswith(":FORWARD "):
            table.policies["FORWARD"] = line.split()[1].lower()
        elif line.startswith("-A "):
            _, chain, *words = _legacy_words(line)
            table.chains.setdefault(chain, []).append(_legacy_rule(words))
    yield table


def _legacy_words(line: str) -> list[str]:
    try:
        return shlex.split(line)
    except ValueError:  # a comment with a quotation mark
        return line.split()


def _legacy_rule(words: list[str]) -> Rule:
    is_conditional = any(word.startswith("-") and word not in _LEGACY_OPTIONS for word in words)
    target = next((after for word, after in pairwise(words) if word in ("-j", "-g")), "")
    return Rule(is_conditional, _VERDICTS.get(target.lower(), ""), target, tuple(words))
