"""Opens a replica's directory: creates a new one, loads the existing one, or fails if the intent is ambiguous."""

import random
from typing import Literal

import msgspec

from mesos_actor.protocol.errors import ConfigError, StorageError
from mesos_actor.protocol.location import copied, known
from mesos_actor.protocol.messages.records import Location
from mesos_actor.raft.files import Files
from mesos_actor.raft.log import ALONE, Identity, Journal, read_identity, write_identity
from mesos_actor.raft.membership import removal_text
from mesos_actor.raft.segment import HEADER_BYTES, segment_sequences
from mesos_actor.raft.snapshot import SnapshotStore

Start = Literal["open", "initialize", "replace", "join", "trial", "moved"]
"""The start mode. `initialize`: the first start of a new cluster's master. `replace`: an empty disk replaces a lost
one. `join`: the first start of a master that is to be added. `trial`: the one-host cluster, which initializes itself if
new. `moved`: the directory was moved here and is no longer used at its old location. `open`: a normal start."""


def names_of(me: str, members: tuple[str, ...]) -> tuple[str, tuple[str, ...]]:
    """The member names of a founder and of its whole group, from their `host:port`."""
    return (ALONE, (ALONE,)) if len(members) <= 1 else (me, tuple(sorted(members)))


def names_at_start(
    identity: Identity | None, me: str, members: tuple[str, ...], start: Start
) -> tuple[str, tuple[str, ...]]:
    """Like `names_of`, for any start. A master that has or had others is always known by its address."""
    if start == "join" or (identity is not None and identity.member != ALONE):
        return me, tuple(sorted({me, *members}))
    return names_of(me, members)


class Opened(msgspec.Struct, frozen=True):
    """A replica's durable state, as loaded from its directory."""

    identity: Identity
    journal: Journal
    snapshots: SnapshotStore


def open_directory(
    files: Files,
    me: str,
    members: tuple[str, ...],
    start: Start,
    segment_bytes: int,
    rng: random.Random,
    location: Location = Location(),  # noqa: B008 (frozen)
) -> Opened:
    """Load or create the replica state in `files`, at `location`. Raises ConfigError if `start`, `members` or
    `location` conflict with existing state, StorageError if that is damaged or from a newer release."""
    snapshots = SnapshotStore(files)
    identity = read_identity(files)
    if identity is None:
        _remove_unfinished_log(files)
        _check_first_start(members, start)
        storage_id = f"{rng.getrandbits(128):032x}"
        is_learner = start in ("replace", "join")
        identity = Identity(
            me, members, storage_id, not is_learner, learner=is_learner, location=location, joining=start == "join"
        )
        journal = Journal.create(files, identity, segment_bytes)
        write_identity(files, identity)
        return Opened(identity, journal, snapshots)
    check_start(identity, me, members, start, location)
    if (here := known(identity.location, location)) != identity.location:
        identity = msgspec.structs.replace(identity, location=here)
        write_identity(files, identity)
    return Opened(identity, Journal.open(files, identity, segment_bytes), snapshots)


def check_start(identity: Identity | None, me: str, members: tuple[str, ...], start: Start, location: Location) -> None:
    """Raise ConfigError if `start`, `members` or `location` conflict with the directory's identity, or its absence."""
    if identity is None:
        _check_first_start(members, start)
        return
    if identity.removed:
        raise ConfigError(f"work_dir: {removal_text(identity.member)}")
    if start in ("initialize", "replace", "join"):
        raise ConfigError(
            f"{start}: the registry of {identity.member} is in this work directory already; leave out --{start}"
        )
    if identity.member == ALONE != me:
        raise ConfigError(
            f"masters: this master was founded alone, and was started as one of {','.join(members)}; start it alone, "
            "start the others with --join, and add each with: mesos-actor masters add"
        )
    if identity.member != me or (identity.founding and identity.members != members):
        raise ConfigError(
            f"masters: this registry belongs to {identity.member} of {','.join(identity.members)}, and was started "
            f"as {me} of {','.join(members)}; start it with the address and the list that it was made with; masters "
            "are changed with: mesos-actor masters add and remove"
        )
    if start != "moved" and (why := copied(identity.location, location)):
        raise ConfigError(
            f"work_dir: this registry of {identity.member} is a copy ({why}). A master that has forgotten a vote or a "
            "write can make the cluster lose data: start this master with --replace on an empty directory, or, if "
            "this is the newest state and nobody uses the original any more, once with --moved"
        )


def _check_first_start(members: tuple[str, ...], start: Start) -> None:
    if start in ("open", "moved"):
        raise ConfigError(
            "initialize: there is no registry in this work directory. A new cluster: start each of its masters once "
            "with --initialize. A master whose disk is lost: start it with --replace. A further master: with --join. "
            "Else: is this the right --work-dir?"
        )
    if start == "join" and len(members) == 1:
        raise ConfigError(
            f"join: --masters names only this master, {members[0]}; name a master that the cluster has now"
        )
    if start == "replace" and len(members) == 1:
        raise ConfigError(
            "replace: a single master has nobody to learn from; restore a backup with: mesos-actor registry import, or "
            "begin a new cluster with --initialize"
        )


def _remove_unfinished_log(files: Files) -> None:
    """Remove the empty log left by an interrupted first start. Raises StorageError for any other content, because its
    owner is unknown."""
    names = files.names()
    if not names:
        return
    if len(names) == 1 and segment_sequences(names) and len(files.read(names[0])) <= HEADER_BYTES:
        files.remove(names[0])
        return
    raise StorageError(
        f"registry: its files are there ({', '.join(names[:3])} ...) but not the one that says whose they are "
        "(identity); restore it, or start this master with --replace on an empty directory"
    )
