"""Slurm's command `sprio`, which lists the priorities of waiting jobs. The queue is an order and not a sum of factors,
so all of a job's priority is listed as fair share.
"""

from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.known_options.queries import SPRIO
from mesos_actor.features.slurm.listing import PENDING, ListingEntry, parse_ids
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.shell import cluster, formats
from mesos_actor.features.slurm.shell.formats import Field, Format, priority
from mesos_actor.protocol.errors import NotFound

OPTIONS = SPRIO
"""The options that `sprio` takes."""
SHORT = "%.15i %9r %.10Y %.10S %.10F"
"""The default format."""
LONG = "%.15i %9r %.8u %.10Y %.10S %.10A %.10B %.10F %.10J %.10P %.10Q %.11N %.20T"
"""The format of `--long`."""
NORMALIZED_SHORT = "%.15i %9r %10y %10f"
"""The format of `--norm`."""
NORMALIZED_LONG = "%.15i %9r %.8u %10y %10a %10b %10f %10j %10p %10q %20t"
"""The format of `--norm --long`."""
_UNUSED_FACTORS = {"A": "AGE", "B": "ASSOC", "J": "JOBSIZE", "P": "PARTITION", "Q": "QOS", "S": "SITE"}


def _normalized(entry: ListingEntry) -> str:
    """Return a job's normalized priority, which is 1 for the first in the queue."""
    return f"{priority(entry) / (entry.place.length + 1):.7f}"


FIELDS = [
    Field[ListingEntry]("i", "", "JOBID", lambda entry: entry.job.number),
    Field[ListingEntry]("r", "", "PARTITION", lambda entry: entry.job.request.partition),
    Field[ListingEntry]("u", "", "USER", lambda entry: entry.job.user),
    Field[ListingEntry]("o", "", "ACCOUNT", lambda entry: entry.job.request.account),
    Field[ListingEntry]("n", "", "QOSNAME", formats.qos),
    Field[ListingEntry]("c", "", "CLUSTER", lambda _: CLUSTER_NAME),
    Field[ListingEntry]("N", "", "NICE", lambda entry: entry.job.nice),
    Field[ListingEntry]("Y", "", "PRIORITY", priority),
    Field[ListingEntry]("y", "", "PRIORITY", _normalized),
    Field[ListingEntry]("F", "", "FAIRSHARE", priority),
    Field[ListingEntry]("f", "", "FAIRSHARE", _normalized),
    *(Field[ListingEntry](letter, "", "TRES", lambda _: "", is_constant=True) for letter in "Tt"),
    *(
        Field[ListingEntry](letter, "", header, lambda _: 0, is_constant=True)
        for letter, header in _UNUSED_FACTORS.items()
    ),
    *(
        Field[ListingEntry](letter.lower(), "", header, lambda _: "0.0000000", is_constant=True)
        for letter, header in _UNUSED_FACTORS.items()
    ),
]
"""The columns that a format of `sprio` can name."""


def _default_format(options: Options) -> str:
    if "norm" in options:
        return NORMALIZED_LONG if "long" in options else NORMALIZED_SHORT
    return LONG if "long" in options else SHORT


def _weight_field(field: Field[ListingEntry]) -> Field[None]:
    weights = {"I": "Weights", "F": "1", **dict.fromkeys(_UNUSED_FACTORS, "0")}
    return Field[None](field.letter, "", field.header, lambda _: weights.get(field.letter.upper(), ""))


def main(options: Options, words: list[str]) -> None:
    """List the priorities of the jobs in the queue. As in Slurm, those that are held or wait for others have none."""
    has_header = "noheader" not in options
    if "weights" in options:
        Format([_weight_field(field) for field in FIELDS], options, _default_format(options)).print([None], has_header)
        return

    table = Format(FIELDS, options, _default_format(options))
    ids = parse_ids(" ".join([options.get("jobs", ""), *words]))
    jobs = cluster.connection().ask(lambda client: cluster.read_jobs(client, ids, age_s=0, places=True))
    entries = formats.filter_entries(cluster.entries_of(jobs, ids), options, PENDING)
    queued = {entry.job: entry for entry in entries if entry.place.place}
    if ids and not jobs:
        raise NotFound("Unable to find jobs matching user/id(s) specified")
    table.print(table.sorted(queued.values(), options.get("sort", "i")), has_header)
