"""The base classes of data that is sent (`Message`) and data that is persisted (`Record`).

Both are msgpack maps with the class name under `t`. Any release may add a field with a default: old readers ignore
unknown fields. Never rename a field or change its type or meaning; add a new message instead.

Python's cycle collector does not track them: immutable objects cannot become part of a cycle, and a master holds
hundreds of thousands of them (restarting from a log of 100,000 entries took 1.8 s with tracking, 1.3 s without).

The modules that short commands load do not postpone their annotations: evaluating them from text takes thrice as long.
"""

import msgspec


class Message(msgspec.Struct, frozen=True, tag=True, tag_field="t", omit_defaults=True, gc=False):
    """The base class of the messages that actors send to each other. Subclasses are declared only in this package."""


class Record(msgspec.Struct, frozen=True, tag=True, tag_field="t", omit_defaults=True, gc=False):
    """The base class of the records that an actor persists. A record from a newer version stops the reader, which never
    guesses its meaning.
    """


class Value(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The base class of the structures inside a message or record, which are never sent alone."""
