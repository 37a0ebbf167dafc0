"""The messages that actors send and the records that they store, one module for each subject.

Their index is imported lazily: a short command needs few messages, and declaring all takes a tenth of its time.
"""

from contextlib import suppress

from mesos_actor.protocol.messages.base import Message, Record, Value
lazy from mesos_actor.protocol.messages.index import MESSAGES, RECORDS

__all__ = ["MESSAGES", "RECORDS", "Message", "Record", "Value", "message_class"]


def message_class(tag: str) -> type[Message]:
    """Return `MESSAGES[tag]`, without making the index if the class is loaded already. Raises KeyError."""
    loaded = (
        subclass
        for subclass in Message.__subclasses__()
        if subclass.__name__ == tag and subclass.__module__.startswith(__name__)
    )
    return next(loaded, None) or MESSAGES[tag]


def __getattr__(name: str) -> type[Message]:
    """Let authors import a message by its name alone. The import of a submodule must not make the index."""
    if name[:1].isupper():
        with suppress(KeyError):
            return message_class(name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
