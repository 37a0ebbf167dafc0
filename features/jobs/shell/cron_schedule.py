"""Evaluation of cron expressions in a time zone, by cronsim and zoneinfo. Not pure: zoneinfo reads the zone's file."""

from datetime import datetime
from functools import lru_cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

lazy from cronsim import CronSim, CronSimError

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import shown

ALIASES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
"""The cron expression that each alias, such as `@daily`, stands for."""
MAX_EXPRESSION_CHARS = 500
"""The longest cron expression."""
CACHED_TIMES = 16_384
"""The most answers that a process keeps. A job that owes a thousand times goes through them for each report."""
_FIX = f"write minute, hour, day of month, month and day of week, as in '30 2 * * MON-FRI', or {', '.join(ALIASES)}"
_MONTHS = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_DAYS = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN")


def _unwrap(field: str, names: tuple[str, ...], least: int) -> str:
    """Split each range that passes the end of the week or year, such as SAT-SUN, because cronsim refuses those."""
    most = least + len(names) - 1
    numbers = {name: least + names.index(name) for name in names}
    numbers.update((str(number), number) for number in range(least, most + 1))

    terms = []
    for term in field.upper().split(","):
        first, _, last = term.partition("-")
        if first in numbers and last in numbers and numbers[first] > numbers[last]:
            terms += [f"{first}-{most}", f"{least}-{last}"]
        else:
            terms.append(term)
    return ",".join(terms)


@lru_cache(CACHED_TIMES)
def _next_s(expression: str, zone: ZoneInfo, after_s: int) -> int | None:
    times_s = (int(time.timestamp()) for time in CronSim(expression, datetime.fromtimestamp(after_s, zone)))
    # Within an hour that the clocks repeat, the first results can be from the hour's first pass.
    return next((time_s for time_s in times_s if time_s > after_s), None)


class CronSchedule:
    """A cron schedule: the times of `expression` in `time_zone`, in seconds since 1970. Raises InvalidInput if either
    is invalid.
    """

    def __init__(self, expression: str, time_zone: str) -> None:
        self._expression = ALIASES.get(expression.strip().lower(), expression)
        try:
            self._zone = ZoneInfo(time_zone)
        except ZoneInfoNotFoundError, ValueError, OSError, ImportError, TypeError, RecursionError:
            raise InvalidInput(
                f"time_zone: {shown(time_zone)} is not known; write an IANA name, such as 'Europe/Berlin' or 'UTC'"
            ) from None

        if len(self._expression.split()) != 5 or len(expression) > MAX_EXPRESSION_CHARS:
            raise InvalidInput(f"schedule: {shown(expression)} is not a cron expression; {_FIX}")

        *others, months, days = self._expression.split()
        self._unwrapped = " ".join((*others, _unwrap(months, _MONTHS, 1), _unwrap(days, _DAYS, 0)))
        self.next_s(0)  # raises if cronsim refuses the expression

    def next_s(self, after_s: int) -> int:
        """Return the first time after `after_s`. Raises InvalidInput if there is none."""
        try:
            time_s = _next_s(self._unwrapped, self._zone, after_s)
        except (CronSimError, ValueError) as error:
            raise InvalidInput(f"schedule: {shown(self._expression)}: {error}; {_FIX}") from None
        if time_s is None:
            raise InvalidInput(f"schedule: {shown(self._expression)} matches no date; change its days or months")
        return time_s

    def text(self, time_s: int) -> str:
        """Return the time in ISO 8601, with the zone's offset."""
        return datetime.fromtimestamp(time_s, self._zone).isoformat()
