"""Parses and formats quotas, weights and time limits, as operators write them in options and in the file of teams."""

from collections.abc import Mapping

from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.text import SIZED_NAMES, amount_text, milli_of


def format_amounts(numbers: Mapping[str, float]) -> str:
    """Return amounts as `quota set` reads them."""
    return ";".join(f"{name}:{amount_text(name, round(value * 1_000))}" for name, value in numbers.items()) or "-"


def parse_amounts(option: str, text: str) -> dict[str, int]:
    """Thousandths by name, from `cpus:8,mem:16GiB` or `none`. Unlike resources, an amount may be 0."""
    amounts: dict[str, int] = {}
    for part in () if text == "none" else text.replace(",", ";").split(";"):
        name, colon, value = map(str.strip, part.partition(":"))
        if not colon or name in amounts:
            raise InvalidInput(f"{option}: {part!r}: write NAME:AMOUNT once for each resource, as in cpus:8,mem:1GiB")
        amounts[name] = milli_of(f"{option}: {name}", value, sized=name in SIZED_NAMES)
    return amounts


def parse_weight(text: str) -> int:
    """Return a role's weight in thousandths. Raises InvalidInput."""
    try:
        weight_milli = Resources.parse(f"weight:{text}").scalar("weight")
    except InvalidInput:
        weight_milli = 0
    if weight_milli <= 0:
        raise InvalidInput(f"{text} is no weight; give a number above 0 with at most three decimals")
    return weight_milli


def parse_limit_ms(option: str, text: str) -> int:
    """Read a duration or `none`. A bare number is refused: to Slurm it means minutes, and elsewhere here seconds."""
    return 0 if text == "none" else duration_ms(text, option, bare_ms=None)
