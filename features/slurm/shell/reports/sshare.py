"""Slurm's command `sshare`, which lists the rows of `mesos-actor shares`, with roles as accounts."""

from collections.abc import Callable
from typing import Any, NamedTuple

from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.known_options.fields import SSHARE_EMPTY
from mesos_actor.features.slurm.known_options.queries import SSHARE
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.shell import cluster, formats
from mesos_actor.features.slurm.shell.sacct import parse_column, print_table
from mesos_actor.protocol.validation.quotas import lineage
from mesos_actor.runtime.client import Client
lazy from mesos_actor.protocol.rows.queue import ShareRow

OPTIONS = SSHARE
"""The options that `sshare` takes."""
DEFAULT = "Account,User,RawShares,NormShares,RawUsage,EffectvUsage,FairShare"
"""The default columns."""
LONG = "Account,User,RawShares,NormShares,RawUsage,NormUsage,EffectvUsage,FairShare,LevelFS,GrpTRESMins,TRESRunMins"
"""The columns of `--long`."""


class Association(NamedTuple):
    """One line of `sshare`: the fair share of a role, or of a user in a role. The parts are of the sums over its
    siblings that the asker may see.
    """

    role: str
    user: str
    weight: float
    use: float
    """Its present share of the cluster plus its past one."""
    weight_part: float
    use_part: float
    fair_share: float
    """As in Slurm's Fair Tree: the user's rank among all users, from 1 for the first down towards 0."""


def _indented_account(line: Association) -> str:
    depth = line.role.count("/")
    if line.user:
        depth += 1
    return " " * depth + formats.account_name(line.role)


FIELDS: dict[str, tuple[int, Callable[[Association], object]]] = {
    "Account": (-20, _indented_account),
    "Cluster": (10, lambda _: CLUSTER_NAME),
    "User": (10, lambda line: line.user),
    "RawShares": (10, lambda line: f"{line.weight:g}"),
    "NormShares": (11, lambda line: f"{line.weight_part:f}"),
    "RawUsage": (11, lambda line: round(line.use * 1_000_000)),
    "NormUsage": (11, lambda line: f"{line.use / 2:f}"),
    "EffectvUsage": (13, lambda line: f"{line.use_part:f}"),
    "FairShare": (10, lambda line: f"{line.fair_share:f}" if line.user else ""),
    "LevelFS": (10, lambda line: f"{line.weight_part / line.use_part:f}" if line.use_part else "inf"),
    **{name: (width, lambda _: "") for name, width in SSHARE_EMPTY.items()},
}
"""The columns of `sshare`, each with its width, which is negative to align it left."""


def _use(row: ShareRow) -> float:
    return row["share"] + row["past_use"]


def _parent(row: ShareRow) -> str:
    """Equal for siblings. The users of a role are not siblings of the roles below it."""
    return f"{row['role']}/." if row["principal"] else row["role"].rpartition("/")[0]


def _unused_row(role: str, principal: str) -> ShareRow:
    return {
        "role": role,
        "principal": principal,
        "rank": 0,
        "weight_milli": 1_000,
        "held": {},
        "share": 0,
        "past_use": 0,
        "waiting": 0,
    }


async def read_associations(client: Client, identity: cluster.Identity) -> list[Association]:
    """Return them in the order of fair share. The asker is among them even before a first job."""
    listed: list[Any] = await client.query("shares")
    rows: dict[tuple[str, str], ShareRow] = {(row["role"], row["principal"]): row for row in listed}
    default_role = identity.accounts[0]
    for key in [(default_role, identity.principal), *((role, "") for role in lineage(default_role))]:
        rows.setdefault(key, _unused_row(*key))

    def position_in_tree(row: ShareRow) -> tuple[object, ...]:
        ranks = [(rows.get((role, ""), _unused_row(role, ""))["rank"], role) for role in lineage(row["role"])]
        return ranks, bool(row["principal"]), row["rank"]

    weights: dict[str, float] = {}
    uses: dict[str, float] = {}
    for row in rows.values():
        weights[_parent(row)] = weights.get(_parent(row), 0) + row["weight_milli"]
        uses[_parent(row)] = uses.get(_parent(row), 0) + _use(row)

    users = sum(bool(principal) for _, principal in rows)
    users_ahead = 0
    associations = []
    for row in sorted(rows.values(), key=position_in_tree):
        association = Association(
            role=row["role"],
            user=identity.name if row["principal"] == identity.principal else row["principal"],
            weight=row["weight_milli"] / 1_000,
            use=_use(row),
            weight_part=row["weight_milli"] / weights[_parent(row)],
            use_part=_use(row) / (uses[_parent(row)] or 1),
            fair_share=1 - users_ahead / users,
        )
        associations.append(association)
        if association.user:
            users_ahead += 1
    return associations


async def _read_lines(client: Client, options: Options) -> list[Association]:
    identity = await cluster.read_identity(client)
    lines = await read_associations(client, identity)
    if "accounts" in options:
        lines = [line for line in lines if formats.account_name(line.role) in options["accounts"].split(",")]
    if "Users" in options:
        lines = [line for line in lines if line.user]
    if "all" in options:
        return lines

    named = options.get("users", identity.name).split(",")
    users = {identity.name if name in cluster.own_names() else name for name in named}
    return [line for line in lines if not line.user or line.user in users]


def main(options: Options, words: list[str]) -> None:
    """List the shares of accounts and users."""
    cluster.refuse_words(words)
    if "helpformat" in options:
        print(*sorted(FIELDS), sep="\n")
        return

    text = options.get("format", LONG if "long" in options else DEFAULT)
    widths = {name: width for name, (width, _) in FIELDS.items()}
    columns = [parse_column(item, widths, "sshare") for item in text.split(",") if item]
    values = [value for _, value in (FIELDS[column.name] for column in columns)]
    lines = cluster.connection().ask(lambda client: _read_lines(client, options))
    print_table([[formats.text_of(value(line)) for value in values] for line in lines], columns, options)
