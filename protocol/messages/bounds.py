"""All size limits of message fields.

Every variable-length field of an external message has one of these types. The decoder checks a length before it
allocates the content. An oversized message therefore costs nothing and affects no other message; its sender is told the
field and the limit.

Values that are also persisted (`Task`, `FrameworkInfo`, `Status` …) must stay readable, even if written before a limit
existed. Their types therefore limit only the number of items, and generously. Their text lengths are checked on
arrival, by validation/rules.py or by the agent. tests/structure/test_bounds.py lists those fields.
"""

from typing import Annotated

from msgspec import Meta

MAX_ID_CHARS = 1_000
"""The most characters in an id, a role or an address. `id_error` in ids.py has the further rules for ids."""
MAX_TEXT_CHARS = 64 << 10
"""The most characters in a text for people, or in a machine-readable reason."""
MAX_DATA_BYTES = 16 << 20
"""The largest size of opaque data that is forwarded. Equals the message size limit (MAX_MESSAGE_BYTES in
transport/codec.py).
"""
MAX_FEW = 1_000
"""The most items in a list that a person or a program writes item by item: roles, demands, the offers of one accept."""
MAX_MANY = 100_000
"""The most items in a list that grows with the cluster: offers, queried tasks."""
MAX_ALL = 1_000_000
"""The most items in a list of a process's complete state, such as an agent's registration."""
MAX_TASKS_PER_LAUNCH = 10_000
"""The most tasks in one launch. This many can be decoded in 10 ms."""
MAX_STRINGS = 1 << 18
"""The most arguments, or variables, of one command. Linux counts 9 bytes for an empty one, and executes at
most 2 MiB.
"""
MAX_OUTCOME_BYTES = 1_024
"""The largest size of a framework's outcome text that the registry stores."""
MAX_GANG_TASKS = 500
"""The most tasks in one gang, including sidecars. The offers for this many fit in one message."""
MAX_DEMAND_CONSTRAINTS = 100
"""The most different constraints in all demands of a framework."""
MAX_STATED_SIZES = 16
"""The most task sizes that count in a `Decline`."""
MAX_STATED_KINDS = 16
"""The most kinds of resources in each task size of a `Decline`."""
MAX_SHAPES_PER_ROLE = 100
"""The most demands of one framework in one role that the leader considers. Further ones are ignored."""
MAX_CONDITIONS = 16
"""The most conditions kept per agent; further ones are dropped."""
MAX_CONDITION_TEXT = 500
"""The most characters in a condition's kind and text together; the rest is cut off."""
MAX_FIELDS = 100
"""The most filter fields in one query."""


type Id[S: str] = Annotated[S, Meta(max_length=MAX_ID_CHARS)]
Text = Annotated[str, Meta(max_length=MAX_TEXT_CHARS)]
Data = Annotated[bytes, Meta(max_length=MAX_DATA_BYTES)]
type Few[T] = Annotated[tuple[T, ...], Meta(max_length=MAX_FEW)]
type Many[T] = Annotated[tuple[T, ...], Meta(max_length=MAX_MANY)]
type All[T] = Annotated[tuple[T, ...], Meta(max_length=MAX_ALL)]
type Tasks[T] = Annotated[tuple[T, ...], Meta(max_length=MAX_TASKS_PER_LAUNCH)]
Indexes = Annotated[tuple[tuple[int, int], ...], Meta(max_length=MAX_FEW)]
Strings = Annotated[tuple[str, ...], Meta(max_length=MAX_STRINGS)]
Variables = Annotated[dict[str, str], Meta(max_length=MAX_STRINGS)]
Match = Annotated[dict[Id[str], Text], Meta(max_length=MAX_FIELDS)]
Counts = Annotated[dict[Id[str], int], Meta(max_length=MAX_FEW)]
Row = Annotated[str, Meta(max_length=MAX_DATA_BYTES)]

MAX_NAME_CHARS = 255
"""The most characters in a name, such as a role's."""
MAX_LABELS_BYTES = 16 << 10
"""The largest total size of a task's labels, which the leading master keeps for as long as it remembers the task."""
MAX_INFO_BYTES = 64 << 10
"""The largest total size of a FrameworkInfo or AgentInfo. Every master stores it and includes it in listings."""
MAX_COMMAND_BYTES = 2 << 20
"""The largest total size of a command's arguments and environment: more than Linux executes (ARG_MAX)."""
MAX_PATH_CHARS = 4_095
"""The most characters in a path: PATH_MAX without its NUL."""
MAX_URIS = 1_000
"""The most URIs that one command may fetch."""
MAX_CARRIED_BYTES = 4 << 20
"""The largest total size of the files sent with one command. They pass through the master, and the agent stores them
while the command runs.
"""
MAX_EXECUTOR_BYTES = 4 << 20
"""The largest total size of a custom executor's data, arguments and environment, which master and agent keep for as
long as it runs.
"""
MAX_STATUS_CHARS = 10_000
"""The most characters in the message of an executor's status update; the rest is cut off."""
MAX_REASON_CHARS = 2_000
"""The most characters in the message of an agent's own status update; the rest is cut off. It can quote a task's files,
such as an archive.
"""
MAX_STATUS_BYTES = 4 << 20
"""The largest size of the data for the framework in an executor's status update."""
