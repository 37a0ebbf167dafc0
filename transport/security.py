"""CURVE keys, which authenticate the members and clients of a cluster as principals.

A key directory (mode 0700) holds 40-character Z85 keys:

    cluster.key          the cluster's secret, on masters and agents: whoever holds it is principal `cluster`
    cluster.pub          its public half: every listening process proves that it holds the matching secret
    client.key           instead of cluster.key, for a user or framework that must not hold the cluster's secret
    client.pub           its public half, for the operator to put under `authorized/` of the masters
    authorized/<n>.pub   clients that may connect, as principal <n>
    previous.key         during a rotation (key_files.py), the cluster's former secret, which is still valid
    master.key           instead of cluster.key, for one master; cluster.pub lists its public half
    agent.key            instead of cluster.key, for the agents of one host
    agents.key           with which all such agents listen; it proves nothing else
    authorized/<h>.agent the public half of host <h>'s agent.key, which connects as principal agent:<h>
    format               the number of this layout; without the file it is 1, so keys may be copied one by one

An executor gets a key of its own, derived from a secret of its agent and its container's id, so that an agent needs to
store nothing for each executor to recognise it after a restart.
"""

import contextlib
import os
import stat
import struct
from _blake2 import blake2b  # hashlib's, without loading OpenSSL
from collections.abc import Callable, Iterator
from pathlib import Path
lazy import pwd

import msgspec
import zmq
from msgspec.structs import replace
from zmq.utils import z85
lazy from nacl.exceptions import CryptoError
lazy from nacl.public import PrivateKey, SealedBox

from mesos_actor.protocol.errors import SecurityError
from mesos_actor.protocol.ids import ContainerId, Principal
from mesos_actor.protocol.ownership import AGENT_PRINCIPAL, INVITED_PRINCIPAL, JOB_PRINCIPAL, RETIRED_PRINCIPAL

CLUSTER = Principal("cluster")
"""The principal of all who hold the cluster's secret."""

ANONYMOUS = Principal("anonymous")
"""Every peer's principal when security is switched off."""

RESERVED_PRINCIPALS = frozenset({"cluster", "anonymous", "local"})
"""Names that no authorised client may take; nor may one begin with `executor:`, `agent:` or `invited:`."""

MAX_AUTHORIZED_KEYS = 10_000
"""The most files under `authorized/`; more are refused as a mistake."""

KEY_FILES = ("cluster.key", "master.key", "agent.key", "client.key")
"""The names of the secret key files, of which a key directory holds one."""
ASK_FOR_INVITATION = (
    "ask an operator for an invitation (`mesos-actor invite user NAME`), or name your keys with --key-dir"
)

SERVICE_USER = "mesos-actor"
"""The Unix user of the master's systemd unit. Root shares that user's key directory, so that a host needs only one."""

FORMAT_FILE = "format"
"""The file that names a key directory's format."""
FORMAT_VERSION = 1
"""The format of a key directory."""

AGENT_SUFFIX = ".agent"
"""The suffix of an agent's public key file under `authorized/`."""
_KEY_LENGTH = 40
_SEALING_KEY_BYTES = 32


class MasterKey(msgspec.Struct, frozen=True):
    """A master's own key, as `cluster.pub` lists it."""

    host: str
    public: bytes
    sealed: bytes
    """The cluster's `sealing_keys`, encrypted for this master, in hex."""


class Keys(msgspec.Struct, frozen=True):
    """The keys that a process uses to connect to its cluster, in Z85."""

    server_public: bytes
    """The cluster's public key, which authenticates listening processes."""
    public: bytes
    secret: bytes
    cluster_secret: bytes | None = None
    """Held by masters and agents without keys of their own."""
    authorized: Path | None = None
    """The directory of the clients' public keys, read again when it changes."""
    directory: Path | None = None
    """The key directory that these were loaded from."""
    previous_public: bytes | None = None
    """During a rotation, the cluster's former key."""
    previous_secret: bytes | None = None
    agents_public: bytes | None = None
    """The key with which agents listen that have their own keys."""
    agents_secret: bytes | None = None
    first_public: bytes | None = None
    """After a rotation, the cluster's first key. It is not valid, and only names the cluster."""
    masters: tuple[MasterKey, ...] = ()
    """The masters that have their own keys."""
    master_secret: bytes | None = None
    """This master's own key."""
    published: Path | None = None
    """For a process without a key directory: a file like `cluster.pub` that overrides the public keys if it exists."""
    previous_agents_public: bytes | None = None
    """During a rotation, the former `agents_public`."""

    def without_previous(self) -> Keys:
        """These keys after the end of a rotation."""
        return replace(self, previous_public=None, previous_secret=None, previous_agents_public=None)

    @property
    def listener_secret(self) -> bytes | None:
        """The secret with which this process listens; None if it cannot listen. During a rotation it is the previous
        key, which all peers know."""
        return self.master_secret or self.previous_secret or self.cluster_secret or self.agents_secret

    @property
    def is_master(self) -> bool:
        """Whether a master can run with these keys."""
        return bool(self.master_secret or self.cluster_secret)

    @property
    def is_stand_in(self) -> bool:
        """Whether these come from `stand_in_keys`."""
        return self.public == self.server_public and self.cluster_secret is None

    @property
    def cluster_secrets(self) -> tuple[bytes, ...]:
        """The cluster's valid secrets that this process has, the current one first."""
        return tuple(filter(None, (self.cluster_secret, self.previous_secret)))

    @property
    def sealing_keys(self) -> tuple[bytes, ...]:
        """The valid keys that encrypt tasks' secrets, the current one first. They do not reveal the cluster's key, so a
        master with its own key may have them. Raises SecurityError."""
        if self.master_secret is None:
            digests = (blake2b(key=secret, digest_size=_SEALING_KEY_BYTES) for secret in self.cluster_secrets)
            return tuple(entry.digest() for entry in digests)
        sealed = next((master.sealed for master in self.masters if master.public == self.public), b"")
        try:
            data = SealedBox(PrivateKey(z85.decode(self.secret))).decrypt(bytes.fromhex(sealed.decode()))
        except (CryptoError, ValueError) as error:
            fix = "copy it from the directory of cluster.key, or make a new key with `mesos-actor keys master`"
            raise SecurityError(f"cluster.pub in {self.directory} does not admit master.key: {fix}") from error
        return tuple(data[at : at + _SEALING_KEY_BYTES] for at in range(0, len(data), _SEALING_KEY_BYTES))

    @property
    def fingerprint(self) -> str:
        """16 hex digits that identify the cluster's first key without revealing it."""
        return blake2b(self.first_public or self.server_public, digest_size=8).hexdigest()


# -- making keys ----------------------------------------------------------------------------------------------------


def create_cluster_key(key_dir: Path) -> None:
    """Make the key of a new cluster in `key_dir`. Raises SecurityError when one is there already, or when the directory
    is open to others."""
    make_private_directory(key_dir)
    if (found := key_file(key_dir)) or not _create_file(key_dir / "cluster.key", zmq.curve_keypair()[1], 0o600):
        fix = "name another --key-dir, or remove it if no cluster uses it"
        raise SecurityError(f"{found or key_dir / 'cluster.key'} exists already: {fix}")
    _publish_cluster(key_dir)
    _make_directory(key_dir / "authorized")  # public keys only: others may read it


def create_client_key(key_dir: Path) -> str:
    """Make `client.key` and `client.pub` in `key_dir`; returns the public key, to be put under `authorized/`.

    Raises SecurityError when one is there already, or when the directory is open to others.
    """
    make_private_directory(key_dir)
    public, secret = zmq.curve_keypair()
    if not _create_file(key_dir / "client.key", secret, 0o600):
        raise SecurityError(f"{key_dir / 'client.key'} exists already: use it, or remove it first")
    _create_file(key_dir / "client.pub", public, 0o644)
    return public.decode()


def user_key_dir() -> Path:
    """The directory of this user's own key for clusters on this host."""
    home = os.environ.get("XDG_CONFIG_HOME") or str(Path.home() / ".config")
    return Path(home) / "mesos-actor" / "keys"


def user_key(key_dir: Path | None = None) -> Keys:
    """Load this user's own key for clusters on this host, creating it if missing.

    Safe for concurrent processes: the first to link its file into place wins, and the others read that file.
    """
    where = key_dir or user_key_dir()
    if key_file(where) is None:
        make_private_directory(where)
        _create_file(where / "cluster.key", zmq.curve_keypair()[1], 0o600)
    if (where / "cluster.key").exists():
        _check_private(where)
        _check_format(where)
        with contextlib.suppress(OSError, SecurityError):  # the directory may be read-only
            _make_directory(where / "authorized")
        _publish_cluster(where)
    return load_keys(where)


def stand_in_keys(key_dir: Path) -> Keys:
    """Return keys that no cluster admits, for a client that may be ahead of the `start` that fills `key_dir`. The
    transport replaces them with that directory's."""
    public, secret = zmq.curve_keypair()
    return Keys(public, public, secret, directory=key_dir)


# -- reading keys ---------------------------------------------------------------------------------------------------


def key_file(key_dir: Path) -> Path | None:
    """Return the file with the directory's own key; None if there is none. Raises SecurityError."""
    try:
        return next((key_dir / name for name in KEY_FILES if (key_dir / name).exists()), None)
    except OSError as error:
        raise SecurityError(f"{key_dir} cannot be read: {error.strerror}") from error


def load_keys(key_dir: Path, remedy: str = ASK_FOR_INVITATION) -> Keys:
    """The keys in `key_dir`. Raises SecurityError, naming the fix, when one is missing, damaged or open to others.
    `remedy` is the fix if there is no key at all."""
    if key_dir.is_dir():
        _check_private(key_dir)
        _check_format(key_dir)
    if key_file(key_dir) is None:
        raise SecurityError(f"there is no key in {key_dir}: {remedy}")
    if (key_dir / "cluster.key").exists():
        return _master_keys(key_dir)
    if (key_dir / "master.key").exists():
        secret = _read_secret(key_dir / "master.key")
        keys = Keys(b"", zmq.curve_public(secret), secret, None, key_dir / "authorized", key_dir, master_secret=secret)
        keys = with_published(keys, key_dir / "cluster.pub")
        return _with_agents_key(keys)  # raises unless cluster.pub admits this key
    is_agent = (key_dir / "agent.key").exists()
    for name in ("agents.key", "cluster.pub") if is_agent else ("cluster.pub",):
        if not (key_dir / name).exists():
            raise SecurityError(f"{key_dir / name} is missing: copy it from a master's key directory")
    secret = _read_secret(key_dir / ("agent.key" if is_agent else "client.key"))
    keys = with_published(Keys(b"", zmq.curve_public(secret), secret, directory=key_dir), key_dir / "cluster.pub")
    if not is_agent:
        return keys
    return replace(keys, authorized=key_dir / "authorized", agents_secret=_read_secret(key_dir / "agents.key"))


def _master_keys(key_dir: Path) -> Keys:
    secret = _read_secret(key_dir / "cluster.key")
    published = key_dir / "cluster.pub"
    public = zmq.curve_public(secret)
    keys = Keys(public, public, secret, secret, key_dir / "authorized", key_dir)
    if not published.exists():
        return _with_agents_key(keys)
    keys = with_published(keys, published)
    if public == keys.previous_public:  # a rotation, or the copy of its files, has stopped halfway
        if keys.previous_agents_public is not None:  # both stay valid, and the next rotation keeps the one in use
            keys = replace(keys, agents_public=keys.previous_agents_public, previous_agents_public=keys.agents_public)
        return replace(keys, server_public=public, previous_public=None)
    if keys.server_public != public:
        raise SecurityError(f"{published} is not the public half of cluster.key: copy both from one master")
    keys = _with_agents_key(keys)
    for name, wanted in (("previous", keys.previous_public), ("agents", keys.agents_public)):
        if wanted is not None and getattr(keys, f"{name}_secret") is None:
            other = _read_secret(key_dir / f"{name}.key")
            if zmq.curve_public(other) != wanted:
                raise SecurityError(f"{published} does not name {name}.key: copy both from one master")
            keys = replace(keys, **{f"{name}_secret": other})
    return keys


def agents_secret_of(keys: Keys) -> bytes:
    """Derive the key with which agents listen. Every master can, and so can hand it to an agent that joins."""
    return _derived_secret(b"agents", keys.sealing_keys[0])


def _with_agents_key(keys: Keys) -> Keys:
    """Return a master's keys with the derived `agents.key`, unless `cluster.pub` names another."""
    secret = agents_secret_of(keys)
    public = zmq.curve_public(secret)
    return replace(keys, agents_public=public, agents_secret=secret) if keys.agents_public in (None, public) else keys


def published_text(keys: Keys) -> bytes:
    """Return the content of `cluster.pub` for these keys; see `with_published`."""
    others = (
        (b"previous", keys.previous_public),
        (b"agents", keys.agents_public),
        (b"previous-agents", keys.previous_agents_public),
        (b"first", keys.first_public),
    )
    lines = [keys.server_public, *(b"%b %b" % (name, key) for name, key in others if key is not None)]
    lines += (b"master %b %b %b" % (master.public, master.host.encode(), master.sealed) for master in keys.masters)
    return b"\n".join(lines)


def with_published(keys: Keys, path: Path) -> Keys:
    """Return `keys` with the public keys of a `cluster.pub`: the cluster's, and then lines `NAME KEY` and
    `master KEY HOST SEALED`. Raises SecurityError."""
    current, *lines = _read_file(path).splitlines() or [b""]
    named: dict[bytes, bytes] = {}
    masters = []
    for line in lines:
        fields = [*line.split(), b"", b"", b"", b""]
        name, key, host, sealed = fields[:4]
        named[name] = _checked_key(path, key)
        if name == b"master":
            masters.append(MasterKey(host.decode(errors="replace"), key, sealed))
    return replace(
        keys,
        server_public=_checked_key(path, current.strip()),
        previous_public=named.get(b"previous"),
        agents_public=named.get(b"agents"),
        previous_agents_public=named.get(b"previous-agents"),
        first_public=named.get(b"first"),
        masters=tuple(masters),
    )


def executor_keys(keys: Keys, container_id: ContainerId, seed: bytes = b"") -> Keys:
    """The keys of the executor in `container_id`: the same each time they are asked for. They are derived from the
    secret `seed` (Z85), or without one from the agent's key, which a rotation changes.

    Raises SecurityError when `keys` are a client's.
    """
    if keys.listener_secret is None:
        raise SecurityError("only a holder of cluster.key can make a key for an executor")
    secret = _derived_secret(b"executor" + container_id.encode(), z85.decode(seed or keys.secret))
    return Keys(zmq.curve_public(keys.listener_secret), zmq.curve_public(secret), secret)


def _derived_secret(purpose: bytes, seed: bytes) -> bytes:
    scalar = bytearray(blake2b(purpose, key=seed, digest_size=32).digest())
    scalar[0] &= 248  # Curve25519's form of a secret (RFC 7748, section 5)
    scalar[31] = (scalar[31] & 127) | 64
    secret: bytes = z85.encode(bytes(scalar))
    return secret


def read_authorized(
    directory: Path, report_bad: Callable[[SecurityError], None] | None = None
) -> dict[bytes, Principal]:
    """Map the public keys (Z85) in `directory` to their principals; empty if the directory is missing.

    Raises SecurityError for a file without a key, a reserved name, or too many files. With `report_bad`, a bad file is
    reported there and skipped, so it does not affect other clients' access.
    """
    if not directory.is_dir():
        return {}
    found: dict[bytes, Principal] = {}
    for path in sorted((*directory.glob("*.pub"), *directory.glob(f"*{AGENT_SUFFIX}"))):
        name = path.stem
        try:
            if name in RESERVED_PRINCIPALS or name.startswith(
                ("executor:", AGENT_PRINCIPAL, INVITED_PRINCIPAL, JOB_PRINCIPAL, RETIRED_PRINCIPAL)
            ):
                raise SecurityError(f"{path}: the name '{name}' is reserved; rename the file")
            found[_read_key(path)] = Principal(AGENT_PRINCIPAL + name if path.suffix == AGENT_SUFFIX else name)
        except SecurityError as error:
            if report_bad is None:
                raise
            report_bad(error)
        if len(found) > MAX_AUTHORIZED_KEYS:
            raise SecurityError(f"{directory} holds more than {MAX_AUTHORIZED_KEYS} keys; remove the unused ones")
    return found


def _read_secret(path: Path) -> bytes:
    _check_private(path)
    return _read_key(path)


def _read_key(path: Path) -> bytes:
    return _checked_key(path, _read_file(path))


def _read_file(path: Path) -> bytes:
    try:
        return path.read_bytes().strip()
    except OSError as error:
        raise SecurityError(f"{path} cannot be read: {error.strerror}") from error


def _checked_key(path: Path, text: bytes) -> bytes:
    try:
        if len(text) != _KEY_LENGTH or len(z85.decode(text)) != 32:
            raise ValueError
    except (ValueError, KeyError, struct.error) as error:
        raise SecurityError(f"{path} does not hold a key of {_KEY_LENGTH} Z85 characters: copy it again") from error
    return text


def _check_private(path: Path) -> None:
    try:
        found = path.stat()
    except OSError as error:
        raise SecurityError(f"{path} cannot be read: {error.strerror}") from error
    mode = stat.S_IMODE(found.st_mode)
    if mode & 0o077:
        fix = "0700" if stat.S_ISDIR(found.st_mode) else "0600"
        raise SecurityError(f"{path} is open to others (mode {mode:04o}): chmod {fix} {path}")
    if found.st_uid not in (os.geteuid(), 0) and not _is_shared_with_root(found):
        raise SecurityError(f"{path} belongs to user {found.st_uid}: it must be yours (chown {os.geteuid()} {path})")


def _is_shared_with_root(found: os.stat_result) -> bool:
    """Whether this process is root, and the file belongs to SERVICE_USER."""
    if os.geteuid() != 0 or found.st_uid == 0:
        return False
    try:
        return pwd.getpwnam(SERVICE_USER).pw_uid == found.st_uid
    except KeyError:
        return False


def _give_to_service(descriptor: int, path: Path) -> None:
    """Give root's new file to SERVICE_USER if its directory is that user's, or the master could not read the file."""
    if not _is_shared_with_root(path.parent.stat()):
        return

    # That user could exchange the directory for a link meanwhile, so find the file in the directory that is checked.
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        owner = os.fstat(directory)
        if _is_shared_with_root(owner) and os.path.samestat(
            os.lstat(path.name, dir_fd=directory), os.fstat(descriptor)
        ):
            os.fchown(descriptor, owner.st_uid, owner.st_gid)
    finally:
        os.close(directory)


def read_or_create_secret(path: Path) -> bytes:
    """Return the secret key in `path`, after creating a random one if the file is missing. Raises SecurityError."""
    if not path.exists():
        _create_file(path, zmq.curve_keypair()[1], 0o600)
    return _read_secret(path)


def make_private_directory(path: Path) -> None:
    """Create a key directory, or accept one that `load_keys` would. Raises SecurityError."""
    _make_directory(path)
    _check_private(path)
    _check_format(path)
    if not (path / FORMAT_FILE).exists():
        _create_file(path / FORMAT_FILE, b"%d" % FORMAT_VERSION, 0o644)


def _check_format(key_dir: Path) -> None:
    path = key_dir / FORMAT_FILE
    if os.access(path, os.F_OK) and (found := _read_file(path)) != b"%d" % FORMAT_VERSION:
        shown = found[:20].decode(errors="replace")
        fix = "install the newer release that has made these keys"
        raise SecurityError(f"{path} names the format {shown!r}, and this release knows {FORMAT_VERSION}: {fix}")


def _make_directory(path: Path) -> None:
    try:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise SecurityError(f"{path} cannot be made: {error.strerror}; name another --key-dir") from error


def _create_file(path: Path, content: bytes, mode: int) -> bool:
    """Create `path` atomically. Returns False if it exists."""
    with _draft_of(path, content, mode) as draft, contextlib.suppress(FileExistsError):
        os.link(draft, path)
        return True
    return False


def replace_file(path: Path, content: bytes, mode: int) -> None:
    """Create or replace `path` atomically. Raises SecurityError."""
    with _draft_of(path, content, mode) as draft:
        draft.replace(path)


def _publish_cluster(key_dir: Path) -> None:
    """Write `cluster.pub` for `cluster.key`, unless it is there."""
    if not (path := key_dir / "cluster.pub").exists():
        _create_file(path, published_text(_master_keys(key_dir)), 0o644)


@contextlib.contextmanager
def _draft_of(path: Path, content: bytes, mode: int) -> Iterator[Path]:
    """Yield a synced temporary file beside `path`. Raises SecurityError, also for an OSError in the block."""
    draft = path.with_name(f".{path.name}.{os.urandom(8).hex()}")
    try:
        with os.fdopen(os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            _give_to_service(file.fileno(), draft)
            file.write(content + b"\n")
            file.flush()
            os.fsync(file.fileno())
        yield draft
    except OSError as error:
        raise SecurityError(f"{path} cannot be written: {error.strerror}") from error
    finally:
        with contextlib.suppress(OSError):
            draft.unlink()
