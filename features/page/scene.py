"""The input of the web page's views: the mirrored state as one principal may see it, and the page's own tables."""

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import Struct

from mesos_actor.features.page.lookups import Finder
from mesos_actor.features.page.polls import Polls
from mesos_actor.features.page.tiles import Tiles, Usage
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol.messages.events import ROLE_EVENT_KINDS
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.messages.watching import TaskRow
lazy from mesos_actor.protocol.rows import JsonObject

type Parts = dict[str, Any]
"""The name of a server-sent event -> its data."""
Query = Mapping[str, str]

DEFAULT_ROWS = 200
"""The rows of a list in one view, unless the parameter `limit` asks for more."""
MAX_ROWS = 5_000
"""The most rows of a list that the parameter `limit` may ask for."""


class FollowedTask(Struct):
    """The task whose output a view shows."""

    job: FrameworkInfo
    task: TaskRow


class Scene(Struct):
    """The input of one view of the web page: the cluster's state as one principal may see it. The view adds the rows
    that it looks at to `scanned`, which paces it.
    """

    visibility: Visibility
    tiles: Tiles
    usage: Usage
    polls: Polls
    finder: Finder
    now_us: int
    scanned: int = 0
    followed: FollowedTask | None = None
    """Set by the view."""

    def events(self) -> Iterator[JsonObject]:
        """Yield the events that may be seen, oldest first."""
        rows = self.polls.events
        self.scanned += len(rows)
        if not self.visibility.sees_all:
            rows = [row for row in rows if row["kind"] not in ROLE_EVENT_KINDS]
        return (row for row in rows if not row["framework_id"] or self.visibility.sees(row["framework_id"]))


def number(query: Query, name: str, default: int, most: int) -> int:
    """Return a parameter as a whole number up to `most`; `default` if it is missing or is none."""
    text = query.get(name, "")
    return min(most, int(text)) if text.isascii() and text.isdigit() else default


def limit_of(query: Query) -> int:
    return number(query, "limit", DEFAULT_ROWS, MAX_ROWS)
