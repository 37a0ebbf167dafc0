"""`sacctmgr`, which only lists the user's accounts: the roles that `--account` can choose."""

from __future__ import annotations

from ....protocol.errors import InvalidInput
from ..allocation import CLUSTER_NAME
from ..options import Options
from . import cluster

OPTIONS = "associations|s immediate|i noheader|n parsable|p parsable2|P quiet|Q"
SUBJECTS = {"users": "User,DefaultAccount,Account", "associations": "Cluster,Account,User", "accounts": "Account"}
SUBJECTS |= {"clusters": "Cluster", "qos": "Name"}


def main(options: Options, words: list[str]) -> None:
    """List users, associations, accounts, clusters or the one quality of service."""
    verb, subject, *rest = (*(word.lower() for word in words), "", "")
    subject = next((name for name in SUBJECTS if subject and name.startswith(subject)), "")
    if verb not in ("list", "show") or not subject:
        raise InvalidInput(f"only `list` of {', '.join(SUBJECTS)} is supported; for changes see: mesos-actor team")
    accounts = [role if role != "*" else "default" for role in cluster.connection().ask(cluster.read_accounts)]
    wanted = next((word[7:] for word in rest if word.startswith("format=")), SUBJECTS[subject].lower())
    columns = [item.partition("%") for item in wanted.split(",")]
    known = {"user": cluster.user_name(), "defaultaccount": accounts[0], "cluster": CLUSTER_NAME, "partition": ""}
    known |= {"name": "normal", "qos": "normal", "maxwall": "", "account": ""}
    if unknown := [name for name, _, _ in columns if name not in known]:
        raise InvalidInput(f"Unknown field '{unknown[0]}'; there are: {', '.join(known)}")
    lines = [tuple(name.title() for name, _, _ in columns)] * ("noheader" not in options)
    lines += dict.fromkeys(tuple((known | {"account": one})[name] for name, _, _ in columns) for one in accounts)
    for cells in lines:
        if "parsable" in options or "parsable2" in options:
            print("|".join(cells) + "|" * ("parsable2" not in options))
        else:
            widths = (int(width) if width.isdecimal() else 10 for _, _, width in columns)
            print(*(cell.rjust(width) for cell, width in zip(cells, widths, strict=True)), "")
