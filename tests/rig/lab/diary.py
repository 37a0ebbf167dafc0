"""What the picture of a day is drawn from. It is kept as diary.json, beside the ledger."""

from typing import NamedTuple

from tests.rig.premises import Mark
from tests.rig.work.routines import Outcome


class Holding(NamedTuple):
    role: str
    job_name: str
    cpus: float


class Usage(NamedTuple):
    at_s: float
    total_cpus: float
    holdings: list[Holding]


class Diary(NamedTuple):
    usages: list[Usage]
    jobs: list[Outcome]
    marks: list[Mark]
