"""`sacctmgr`, which only lists the user's accounts: the roles that `--account` can choose."""

from __future__ import annotations

from ....protocol.errors import InvalidInput
from ..allocation import CLUSTER_NAME
from ..options import Options
from ..tables.queries import SACCTMGR
from . import cluster, formats

OPTIONS = SACCTMGR
SUBJECTS = {
    "users": "User,DefaultAccount,Account",
    "associations": "Cluster,Account,User",
    "accounts": "Account",
    "clusters": "Cluster",
    "qos": "Name",
}
"""What can be listed, each with its default format."""
DEFAULT_WIDTH = 10


def _read_format(words: list[str]) -> str:
    """Return the format that a line such as `list user format=account%20` asks for. Raises InvalidInput."""
    verb, prefix, *rest = [word.lower() for word in words] + ["", ""]
    subjects = [name for name in SUBJECTS if name.startswith(prefix)]
    if verb not in ("list", "show") or not prefix or not subjects:
        raise InvalidInput(f"only `list` of {', '.join(SUBJECTS)} is supported; for changes see: mesos-actor team")

    for word in rest:
        if word.startswith("format="):
            return word.removeprefix("format=")
    return SUBJECTS[subjects[0]].lower()


def _rows(names: list[str]) -> list[tuple[str, ...]]:
    """Return the values of these fields for each account, without repeating a row. Raises InvalidInput."""
    identity = cluster.connection().ask(cluster.read_identity)
    accounts = ["default" if role == "*" else role for role in identity.accounts]
    values = {
        "user": identity.name,
        "defaultaccount": accounts[0],
        "cluster": CLUSTER_NAME,
        "partition": "",
        "name": "normal",
        "qos": "normal",
        "maxwall": "",
        "account": "",
    }
    for name in names:
        if name not in values:
            raise InvalidInput(f"Unknown field '{name}'; there are: {', '.join(values)}")

    rows = []
    for account in accounts:
        values["account"] = account
        rows.append(tuple(values[name] for name in names))
    return list(dict.fromkeys(rows))


def main(options: Options, words: list[str]) -> None:
    """List users, associations, accounts, clusters or the one quality of service."""
    names = []
    widths = []
    for item in _read_format(words).split(","):
        name, _, width = item.partition("%")
        names.append(name)
        widths.append(int(width) if width.isdecimal() else DEFAULT_WIDTH)

    lines = _rows(names)
    if "noheader" not in options:
        lines.insert(0, tuple(name.title() for name in names))

    if "parsable" in options or "parsable2" in options:
        formats.print_parsable(lines, options)
        return
    for cells in lines:
        print("".join(f"{cell:>{width}} " for cell, width in zip(cells, widths, strict=True)))
