"""Keeps a process of 0.3.0, such as `srun`, working after an upgrade has replaced its files. Remove this after 0.4.

Such a process loads the remaining messages only when it has received 64. The first file that it then reads is this
release's `messages/agents.py`, which does not fit the modules in its memory. It would fail on every further frame, and
its job would never end. So `agents.py` imports this module first, which does nothing in a process of this release.
"""

from __future__ import annotations

import msgspec

from ... import protocol
from ..messages.base import Message

_LOADED = vars(vars(protocol)["messages"])
"""The names in the package of messages that this process has in its memory, which may be of either release."""


def _is_previous_release() -> bool:
    values = _LOADED.get("values")
    return values is not None and not hasattr(values, "__path__")  # it was a single file


if _is_previous_release():
    # The process handles only the messages that it has loaded. After this error, its codec reads the frame again.
    _LOADED["MESSAGES"] = {kind.__name__: kind for kind in Message.__subclasses__()}
    raise msgspec.DecodeError("the installation has been upgraded under this process")
