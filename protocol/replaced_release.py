"""Keeps a process of 0.3.0, such as `srun`, working after an upgrade has replaced its files. Remove this after 0.4.

Such a process loads the remaining messages only when it has received 64. The first file that it then reads is this
release's `messages/agents.py`, which does not fit the modules in its memory. It would fail on every further frame, and
its job would never end. So `agents.py` imports this module first, which does nothing in a process of this release.
"""

from __future__ import annotations

import sys

import msgspec

from . import messages
from .messages.base import Message


def _is_previous_release() -> bool:
    values = sys.modules.get(f"{messages.__name__}.values")
    return values is not None and not hasattr(values, "__path__")  # it was a single file


if _is_previous_release():
    # The process handles only the messages that it has loaded. After this error, its codec reads the frame again.
    vars(messages)["MESSAGES"] = {kind.__name__: kind for kind in Message.__subclasses__()}
    raise msgspec.DecodeError("the installation has been upgraded under this process")
