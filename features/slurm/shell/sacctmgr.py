"""Slurm's command `sacctmgr`, which here only lists the user's accounts: the roles that `--account` can choose."""

import re
from typing import NamedTuple

from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.known_options.queries import SACCTMGR
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.shell import cluster, formats
from mesos_actor.protocol.errors import InvalidInput

OPTIONS = SACCTMGR
"""The options that `sacctmgr` takes."""
SUBJECTS = {
    "users": "User,DefaultAccount,Account",
    "associations": "Cluster,Account,User",
    "accounts": "Account",
    "clusters": "Cluster",
    "qos": "Name",
}
"""What can be listed, each with its default format."""
FILTERS = {
    "user": "user",
    "users": "user",
    "account": "account",
    "accounts": "account",
    "cluster": "cluster",
    "clusters": "cluster",
    "qos": "qos",
}
"""The key of a condition, or the subject for a bare name -> the field that it is about."""
DEFAULT_WIDTH = 10
"""The width of a column for which the format gives none."""
_is_modifier = re.compile(r"|where|tree|with(ass|coord|deleted|raw|sub)\w*|wop?(limits|info)").fullmatch


class Listing(NamedTuple):
    """A parsed command line of `sacctmgr`, such as `list user ann format=account%20`."""

    format: str
    filters: dict[str, list[str]]
    """Field -> the values that it may have, in lower case."""


def _read_listing(words: list[str]) -> Listing:
    """Parse the words of a command line. Raises InvalidInput."""
    verb, prefix, *rest = [word.lower() for word in words] + ["", ""]
    subject = next((name for name in SUBJECTS if name.startswith(prefix)), None)
    if verb not in ("list", "show") or not prefix or subject is None:
        raise InvalidInput(
            f"only `list` of {', '.join(SUBJECTS)} is supported; "
            "for changes see: mesos-actor access, mesos-actor quota, mesos-actor weight"
        )

    columns = SUBJECTS[subject].lower()
    filters: dict[str, list[str]] = {}
    for word in rest:
        key, _, value = word.rpartition("=")
        if key == "format":
            columns = value
        elif not _is_modifier(word):
            field = FILTERS.get(subject if key in ("", "name", "names") else key)
            if field is None:
                raise InvalidInput(f"Unknown condition: {word}; give user=, account=, cluster= or qos=")
            filters.setdefault(field, []).extend(value.split(","))
    return Listing(columns, filters)


def _rows(names: list[str], filters: dict[str, list[str]]) -> list[tuple[str, ...]]:
    """Return the values of these fields for each account, without repeating a row. Raises InvalidInput."""
    identity = cluster.connection().ask(cluster.read_identity)
    own_names = {name.lower() for name in (identity.name, *cluster.own_names())}
    if not own_names.issuperset(filters.get("user", ())):
        raise InvalidInput("only your own accounts can be listed; for other users see: sshare -a")

    accounts = [formats.account_name(role) for role in identity.accounts]
    values = {
        "user": identity.name,
        "defaultaccount": accounts[0],
        "cluster": CLUSTER_NAME,
        "partition": "",
        "name": "normal",
        "qos": "normal",
        "defaultqos": "normal",
        "priority": "0",
        "maxwall": "",
        "account": "",
    }
    for name in names:
        if name not in values:
            raise InvalidInput(f"Unknown field '{name}'; there are: {', '.join(values)}. Limits: mesos-actor quota")

    rows = []
    for account in accounts:
        values["account"] = account
        if all(values[field].lower() in wanted for field, wanted in filters.items() if field != "user"):
            rows.append(tuple(values[name] for name in names))
    return list(dict.fromkeys(rows))


def main(options: Options, words: list[str]) -> None:
    """List users, associations, accounts, clusters or the one quality of service."""
    listing = _read_listing(words)
    names = []
    widths = []
    for item in listing.format.split(","):
        name, _, width = item.partition("%")
        names.append(name)
        widths.append(int(width) if width.isdecimal() else DEFAULT_WIDTH)

    lines = _rows(names, listing.filters)
    if "noheader" not in options:
        lines.insert(0, tuple(name.title() for name in names))

    if "parsable" in options or "parsable2" in options:
        formats.print_parsable(lines, options)
        return
    for cells in lines:
        print("".join(f"{cell:>{width}} " for cell, width in zip(cells, widths, strict=True)))
