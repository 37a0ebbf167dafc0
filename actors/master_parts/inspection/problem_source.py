"""The interface through which a feature adds problems to `status`."""

from collections.abc import Iterable
from typing import Any, Protocol


class ProblemSource(Protocol):
    """The interface of a feature that knows of problems with jobs that the leader's tables may no longer have."""

    def problems(self, principal: str) -> Iterable[Any]:
        """Return the `Problem`s that this user may see. That class is in a folder which imports this one."""
        ...
