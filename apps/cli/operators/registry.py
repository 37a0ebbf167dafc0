"""Commands for the masters' replicated state: registry show|export|import."""

import contextlib
import os
import pwd
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, BinaryIO

import msgspec
from typer import Argument, BadParameter, Option

from mesos_actor.apps.backups.file import BackupWriter, read_backup, replacing
from mesos_actor.apps.cli.options import CLUSTER, SLOW_CLUSTER, AsJson, Subcommands
from mesos_actor.apps.cli.output import Column, Row, age, fail, note, print_object, print_rows
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.registry import RECORD_KINDS, ClusterRecord, FrameworkRecord, SecretRecord
from mesos_actor.protocol.resources.text import amount_text
from mesos_actor.raft.backup import Backup, decode_backup, digest, encode_backup
from mesos_actor.raft.rules.accounts import Accounts
from mesos_actor.runtime.clients.registry_client import RegistryText, read_registry
from mesos_actor.runtime.config_values import refused
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import activity
from mesos_actor.runtime.work_directory import HISTORY_FILE, REGISTRY_DIRECTORY, RESULTS_FILE, STORE_FILE
from mesos_actor.transport.security import SERVICE_USER, key_file, load_keys, user_key_dir
lazy from mesos_actor.actors.master_parts.state.secret_store import SecretStore
lazy from mesos_actor.apps.backups.history import fetch_history, read_history, restore_history
lazy from mesos_actor.apps.daemon.config import load_config
lazy from mesos_actor.apps.daemon.release_file import RELEASE_FILE, close_to_older_releases, needs_migration
lazy from mesos_actor.apps.daemon.start_config import own_hosts, own_master, role_of
lazy from mesos_actor.apps.migrations.backup import export_unmigrated, migrate_backup
lazy from mesos_actor.apps.migrations.directory import store_archives
lazy from mesos_actor.raft.offline import export_directory, import_directory

WORK_DIR_MODE = 0o711
"""The permissions of a work directory that `registry import` creates."""

Stale = Annotated[
    bool, Option("--stale", help="Read from any master, even if no master leads. The data may be out of date.")
]
MEMBERS = (
    Column("MASTER", lambda row: "(this host alone)" if row["name"] == "single" else row["name"]),
    Column("DISK ID", lambda row: row["storage_id"][:8]),
    Column("SINCE", lambda row: age(row.get("since_us", 0)), right=True),
)
"""The columns of the masters in `registry show`."""
AGENTS = (
    Column("AGENT", "agent_id"),
    Column("HOST", lambda row: row["info"]["hostname"]),
    Column("ADDRESS", lambda row: row["info"]["address"].removeprefix("tcp://").removesuffix("/agent")),
    Column("STATE", lambda row: row.get("state", "admitted")),
    Column("SINCE", lambda row: age(row.get("since_us", 0)), right=True),
)
"""The columns of the agents in `registry show`."""
FRAMEWORKS = (
    Column("FRAMEWORK", "framework_id"),
    Column("NAME", lambda row: row["info"]["name"]),
    Column("STATE", lambda row: _framework_state(row)),
    Column("LEFT", lambda row: _left(row), right=True),
    Column("OUTCOME", "outcome", prose=True),
)
"""The columns of the frameworks in `registry show`."""
ACCOUNTS = (
    Column("PRINCIPAL", "principal"),
    Column("FRAMEWORKS", "frameworks", right=True),
    Column("REMOVED", "removed", right=True),
    Column("BYTES", "bytes", right=True),
)
"""The columns of the registry space that each principal uses."""
WEIGHTS = (Column("ROLE", "role"), Column("WEIGHT", lambda row: f"{row['weight_milli'] / 1000:g}", right=True))
"""The columns of the roles' weights in `registry show`."""
QUOTAS = (
    Column("ROLE", "role"),
    Column("GUARANTEE", lambda row: ";".join(f"{k}:{amount_text(k, v)}" for k, v in row.get("guarantees", {}).items())),
    Column("LIMIT", lambda row: ";".join(f"{k}:{amount_text(k, v)}" for k, v in row.get("limits", {}).items())),
)
"""The columns of the quotas in `registry show`."""
TABLES = (
    ("MemberRecord", "masters", MEMBERS),
    ("AgentRecord", "agents", AGENTS),
    ("FrameworkRecord", "frameworks", FRAMEWORKS),
    ("WeightRecord", "weights", WEIGHTS),
)
"""The main tables of `registry show`, each with its record class, its name and its columns."""
UNCOUNTED_TABLES = (
    ("KeyRecord", "keys", (Column("KEY", "key_id"), Column("USER", "user"), Column("HOST", "hostname"))),
    (
        "InvitationRecord",
        "invitations",
        (Column("INVITATION", "key_id"), Column("USER", "user"), Column("USED", "used")),
    ),
    ("BannedKeyRecord", "banned_keys", (Column("BANNED KEY", "key_id"),)),
    ("HttpSecretRecord", "http_secrets", (Column("HTTP SECRET", "key_id"), Column("MADE BY", "made_by"))),
    ("SecretFilesRecord", "secret_files", (Column("FILES OF HTTP SECRETS", lambda _row: "taken over"),)),
    ("QuotaRecord", "quotas", QUOTAS),
    ("PoolRecord", "pools", (Column("POOL", "name"),)),
    ("TimeLimitsRecord", "time_limits", (Column("TIME LIMITS", lambda row: len(row["limits"])),)),
    ("MaintenanceRecord", "maintenance", (Column("WINDOWS", lambda row: len(row["maintenance"].get("windows", ()))),)),
    ("GoneAgentsRecord", "gone_agents", (Column("RANGES OF GONE AGENTS", lambda row: len(row.get("numbers", ()))),)),
    ("PastUseRecord", "past_use", (Column("AVERAGES OF PAST USE", lambda row: len(row["averages"])),)),
    (
        "GivenPortsRecord",
        "given_ports",
        (Column("SERVICE", "owner"), Column("KEPT PORTS", "addresses"), Column("KNOWN ON", "agents")),
    ),
    ("AccessRecord", "access", (Column("ACCESS RULES", lambda row: len(row["table"].get("rules", ()))),)),
    ("AuditRecord", "audit", (Column("PRINCIPAL", "principal"), Column("REQUESTS", lambda row: len(row["lines"])))),
    ("SecretRecord", "secrets", (Column("SECRET", "path"), Column("SET BY", "principal"))),
    ("EventsRecord", "event_topics", (Column("TOPIC", "topic"), Column("EVENTS", lambda row: len(row["events"])))),
)
"""Tables that are shown only if they have records, and are not counted."""


def _framework_state(row: Row) -> str:
    if row.get("removed"):
        return "removed"
    return "disconnected" if row.get("deadline_us") else "connected"


def _left(row: Row) -> str:
    """Format the time that a disconnected framework has left to reconnect."""
    if not row.get("deadline_us"):
        return ""
    return f"{max(0, row['deadline_us'] / 1_000_000 - time.time()):.0f} s"


def show(stale: Stale = False, cluster: Connection = CLUSTER, as_json: AsJson = False) -> None:
    """Show the masters' replicated state: the cluster, its masters' disks, agents, frameworks, and weights. Also shows
    how much space each user's frameworks take, including removed frameworks that are still remembered.

    \b
    Examples:
      mesos-actor registry show
      mesos-actor registry show --stale --masters 10.0.0.3:5050
    """
    text = _read_registry(cluster, stale)
    backup = decode_backup(text.data)
    tables = [*_tables(), *UNCOUNTED_TABLES]
    kinds: dict[str, list[Row]] = {kind: [] for kind in ("ClusterRecord", *(kind for kind, _, _ in tables))}
    for row in map(msgspec.to_builtins, backup.records):
        kinds[row["t"]].append(row)
    head = {
        "cluster_id": backup.cluster_id,
        "as_of": f"index {backup.index}, term {backup.term}" + (f", {_freshness(text)}" if stale else ""),
        "digest": digest(backup),
        **{name: len(kinds[kind]) for kind, name, _ in _tables()},
    }
    if as_json:
        rows = {**{name: kinds[kind] for kind, name, _ in tables}, "accounts": _accounts(backup)}
        facts = {"index": backup.index, "term": backup.term, "source": text.source, "leader": text.leader}
        head = {**head, **facts, "silent_ms": text.silent_ms, "cluster": kinds["ClusterRecord"][0], **rows}
        del head["as_of"]
        print_object(head, as_json=True)
        return
    print_object(head, as_json=False)
    for kind, _, columns in tables:
        if kinds[kind]:
            print()
            print_rows(kinds[kind], columns, as_json=False, empty="")
    if accounts := _accounts(backup):
        print()
        print_rows(accounts, ACCOUNTS, as_json=False, empty="")


def _tables() -> list[tuple[str, str, tuple[Column, ...]]]:
    """Return TABLES, followed by a table with one column per field for each record class that TABLES does not list."""
    listed = {"ClusterRecord", *(kind for kind, _, _ in (*TABLES, *UNCOUNTED_TABLES))}
    others = [
        (record.__name__, f"{kind.prefix}s", tuple(Column(field.upper(), field) for field in record.__struct_fields__))
        for record, kind in RECORD_KINDS.items()
        if record.__name__ not in listed
    ]
    return [*TABLES, *others]


def _accounts(backup: Backup) -> list[Row]:
    """Return the registry space used by each principal's frameworks, largest first."""
    accounts = Accounts()
    for record in backup.records:
        if isinstance(record, FrameworkRecord):
            accounts.add(record)
    rows: list[Row] = [
        {"principal": name, "frameworks": account.live, "removed": len(account.removed), "bytes": account.size_bytes}
        for name, account in accounts.of.items()
    ]
    return sorted(rows, key=lambda row: (-row["bytes"], row["principal"]))


def _read_registry(cluster: Connection, stale: bool) -> RegistryText:
    with activity("reading the registry"):
        return cluster.call(lambda client: read_registry(client, stale))


def _freshness(text: RegistryText) -> str:
    """Describe how stale the reply of a single replica may be."""
    if text.leader == text.source:
        return f"from {text.source}, which leads or believes so"
    heard = "leader never heard" if text.silent_ms < 0 else f"leader heard {text.silent_ms} ms ago"
    return f"from {text.source}, {heard}"


def export(
    file: Annotated[str, Argument(metavar="[FILE|-]", help="Where to write; - or nothing: standard output.")] = "-",
    stale: Stale = False,
    work_dir: Annotated[
        str, Option(metavar="DIR", help="Read the work directory of a stopped master instead of a cluster.")
    ] = "",
    no_history: Annotated[
        bool, Option("--no-history", help="Leave the history out, for example because it is damaged.")
    ] = False,
    cluster: Connection = SLOW_CLUSTER,
) -> None:
    """Write a backup: one JSON file with the registry, the history, and the fingerprint of the cluster's key.

    A backup of a running cluster has every acknowledged change. With --work-dir the backup is read from one master's
    disk; use that when a majority of the masters is lost for ever. Such a backup may lack changes that only the lost
    masters had, and may hold changes that were never acknowledged.

    \b
    Examples:
      mesos-actor registry export /var/backups/registry-$(date +%F).json
      mesos-actor registry export saved.json --work-dir /var/lib/mesos-actor
    """
    if work_dir and stale:
        raise BadParameter("--stale asks a running master, --work-dir reads a stopped one; give one of them")
    if work_dir:
        place = _find_registry(Path(work_dir).expanduser().absolute())
        backup = _from_directory(place)
        registry = encode_backup(backup.records, backup.index, backup.term, backup.exported_us, backup.written_by)
        with _writing(file, registry) as writer:
            if not no_history:
                read_history(place.parent / HISTORY_FILE, writer.add)
    else:
        text = _read_registry(cluster, stale)
        backup = decode_backup(text.data)
        if stale:
            note(f"warning: {_freshness(text)}: this may lack what was acknowledged since")
        with _writing(file, text.data) as writer:
            if not no_history:
                cluster.call(lambda client: fetch_history(client, text.source, writer.add, stale))
    note(f"exported {_summary(backup)}")


def _find_registry(work_dir: Path) -> Path:
    places = [work_dir / "master" / REGISTRY_DIRECTORY, work_dir / REGISTRY_DIRECTORY]
    there = [place for place in places if place.is_dir()]
    if len(there) != 1:
        number = "no" if not there else "more than one"
        raise BadParameter(
            f"--work-dir: {work_dir} holds {number} registry ({places[0]} or {places[1]}); name the --work-dir that "
            "the master was started with"
        )
    return there[0]


def _from_directory(place: Path) -> Backup:
    export_from = export_unmigrated if needs_migration(place.parent) else export_directory
    backup, lost = export_from(place, int(time.time() * 1_000_000))
    if lost:
        note(f"warning: damaged, and read up to there: {lost}")
    note(
        "warning: this is what one disk has: the backup may lack changes that the other masters acknowledged, and "
        "may hold changes that were never acknowledged. While a majority of the masters can still be started, start "
        "them and export from them."
    )
    note(
        "of several surviving disks, use the disk with the highest term, and of those the highest index; this disk: "
        f"term {backup.term}, index {backup.index}"
    )
    return backup


def _summary(backup: Backup) -> str:
    counts = {name: sum(type(r).__name__ == kind for r in backup.records) for kind, name, _ in TABLES}
    listed = ", ".join(f"{count} {name}" for name, count in counts.items())
    return f"cluster {backup.cluster_id} as of index {backup.index}: {listed}; digest {digest(backup)}"


@contextlib.contextmanager
def _writing(file: str, registry: bytes) -> Iterator[BackupWriter]:
    """Yield a writer for the history, and complete the backup if the block succeeds."""
    try:
        with _open_output(file) as opened, activity("writing the backup"):
            writer = BackupWriter(opened, registry)
            yield writer
            writer.finish()
    except OSError as error:
        if file == "-":
            raise  # reported like any command's lost output
        fail(f"{file}: {error.strerror or error}")


@contextlib.contextmanager
def _printed_at_end() -> Iterator[BinaryIO]:
    """A backup has the texts of all users, so a terminal gets it as text, which is filtered."""
    with tempfile.TemporaryFile() as file:
        yield file
        file.seek(0)
        sys.stdout.writelines(line.decode(errors="backslashreplace") for line in file)


def _open_output(file: str) -> contextlib.AbstractContextManager[BinaryIO]:
    if file == "-":
        return _printed_at_end() if sys.stdout.isatty() else contextlib.nullcontext(sys.stdout.buffer)
    path = Path(file).expanduser().absolute()
    if path.exists() and not path.is_file():
        return path.open("wb")  # a pipe or a device: it cannot be replaced, and need not be
    return replacing(path)


def import_(
    file: Annotated[Path, Argument(help="What `registry export` wrote; - reads standard input.")],
    work_dir: Annotated[str, Option(metavar="DIR", help="The new, empty work directory of a stopped master.")],
    masters: Annotated[
        str | None,
        Option(metavar="HOST:PORT[,…]", help="All masters, as in start. Default: a cluster of this host."),
    ] = None,
    role_as: Annotated[
        str | None, Option("--as", metavar="master|both", help="The --as that this master is started with.")
    ] = None,
    port: Annotated[
        int | None, Option(help="The --port that this master is started with; identifies it among --masters.")
    ] = None,
    advertise: Annotated[
        str | None, Option(metavar="HOST", help="The --advertise that this master is started with.")
    ] = None,
    config: Annotated[
        str | None, Option(metavar="FILE.toml", help="The --config that this master is started with.")
    ] = None,
    key_dir: Annotated[
        str | None, Option(metavar="DIR", help="The master's key directory, which must have the backup's key.")
    ] = None,
    new_key: Annotated[
        bool, Option("--new-key", help="Restore with another cluster key, because the backup's key is lost.")
    ] = False,
) -> None:
    """Restore a backup into the work directory of a master.

    Do this on every master, with the same file and an empty work directory each, while all of them are stopped; then
    start them as always. Running tasks and services go on. Batches and cron jobs are held until `release --restored`,
    and `status` lists them. The old disks must never be started again.

    \b
    Example, on each of three hosts:
      mesos-actor registry import saved.json --work-dir /var/lib/mesos-actor --config /etc/mesos-actor/master.toml
    """
    options = {"masters": masters, "as": role_as, "port": port, "advertise": advertise, "config": config}
    settings = load_config({**options, "work_dir": work_dir, "key_dir": key_dir})
    own = own_hosts(settings.masters)
    part = role_of(settings, own)
    if part.role == "agent":
        listed = ", ".join(settings.masters)
        raise refused("masters", listed, "does not name this host", "run this on a master, with its --port or --as")
    member = own_master(settings, part, own)
    path = _new_place(settings.work_dir, alone=part.role == "both")
    directory = path.parent
    created = [parent for parent in path.parents if not parent.exists()]
    owner = _masters_user(path, settings.work_dir, settings.key_dir)
    with _reading(file) as opened, activity("restoring the backup"):
        backup, pages, archives = migrate_backup(*read_backup(opened))
        _check_key(backup, None if settings.insecure else settings.key_dir or user_key_dir(), new_key)
        with _new_stores(directory) as stores:
            close_to_older_releases(directory)
            restore_history(directory / HISTORY_FILE, pages)
            store_archives(directory / RESULTS_FILE, archives)
            # The registry comes last: without it, no master starts on half a restore.
            import_directory(path, backup, member, settings.masters or (member,), time.time_ns() // 1_000)

    if owner is not None:
        inside = [made for store in (path, *stores) for made in store.glob("*")]
        for made in filter(Path.exists, (*inside, path, *stores, *created)):
            os.lchown(made, *owner)
    print(f"{path}: {_summary(backup)}")
    others = [master for master in settings.masters if master != member]
    if others:
        note(f"next: import the same file on {', '.join(others)}; each must print the same digest")
    note(f"then: start {'them all' if others else 'it'} as always, without --initialize or --replace")
    note("last: repeat the revocations since the backup, and let the held jobs go on: mesos-actor release --restored")
    note(
        "warning: never start a former disk of these masters again: its history conflicts with the restored cluster. "
        "The restored masters refuse the former disks, so remove those disks."
    )


def _check_key(backup: Backup, key_dir: Path | None, accepts_new_key: bool) -> None:
    """Raise InvalidInput unless the master has the backup's key. `key_dir` is None for a master without security."""
    wanted = next(record.key_fingerprint for record in backup.records if isinstance(record, ClusterRecord))
    if not wanted:
        return

    keys = load_keys(key_dir) if key_dir is not None and key_file(key_dir) else None
    if keys is None or keys.fingerprint != wanted:
        held = "no key" if keys is None else f"the key {keys.fingerprint}"
        mismatch = f"the backup is of a cluster with the key {wanted}, and {key_dir or 'an insecure master'} has {held}"
        cost = "all agents and users must be invited again, and all secrets set again"
    else:
        # A rotation keeps the fingerprint, so only the secrets can tell of one.
        store = SecretStore(lambda: keys.sealing_keys)
        lost = [
            record.path for record in backup.records if isinstance(record, SecretRecord) and not store.key_of(record)
        ]
        if not lost:
            return
        mismatch = f"the key was rotated, and {key_dir} lacks the key of the backup's secrets, such as {lost[0]}"
        cost = "these secrets must be set again"

    if not accepts_new_key:
        raise InvalidInput(f"{mismatch}; name the right key with --key-dir. If it is lost, add --new-key: then {cost}")
    note(f"warning: {mismatch}, so {cost}")


@contextlib.contextmanager
def _new_stores(directory: Path) -> Iterator[list[Path]]:
    """Yield what an import makes beside the registry. If the block fails, that is removed, so that the import can be
    repeated."""
    folders = [(directory / name).parent for name in (HISTORY_FILE, RESULTS_FILE)]
    if taken := next(filter(Path.exists, folders), None):
        raise refused("work_dir", str(taken), "exists", "move it away, or import into a new directory")

    try:
        directory.mkdir(parents=True, exist_ok=True, mode=WORK_DIR_MODE)
        for folder in folders:
            folder.mkdir(mode=0o700)
    except OSError as error:
        fail(f"work_dir: {directory} cannot be made: {error.strerror}; name a directory this user may write to")

    try:
        yield [*folders, directory / RELEASE_FILE]
    except BaseException as error:
        for folder in folders:
            shutil.rmtree(folder)
        (directory / RELEASE_FILE).unlink(missing_ok=True)
        if isinstance(error, OSError):
            fail(f"{error.filename or directory}: {error.strerror}; correct that, and import again")
        raise


def _masters_user(path: Path, work_dir: Path, key_dir: Path | None) -> tuple[int, int] | None:
    """Return the user and group to which root must give the registry at `path`, or the master could not open it: those
    of the master's directories, or else those of the systemd unit. None if the files stay the caller's."""
    if os.geteuid() != 0:
        return None

    for directory in (path.parent, work_dir, key_dir):
        if directory is not None and directory.exists():
            found = directory.stat()
            if found.st_uid != 0:
                return found.st_uid, found.st_gid

    if path.parent != work_dir:  # the unit runs no one-host cluster
        with contextlib.suppress(KeyError):
            entry = pwd.getpwnam(SERVICE_USER)
            return entry.pw_uid, entry.pw_gid
    return None


def _new_place(work_dir: Path, alone: bool) -> Path:
    """Return the path for a master's new registry. Raises ConfigError if it conflicts with existing state."""
    path = work_dir / REGISTRY_DIRECTORY if alone else work_dir / "master" / REGISTRY_DIRECTORY
    ours = path if alone else path.parent
    used_otherwise = work_dir / "master" / REGISTRY_DIRECTORY if alone else work_dir / STORE_FILE
    try:
        if (ours.is_dir() and any(ours.iterdir())) or (ours.exists() and not ours.is_dir()):
            raise refused("work_dir", str(ours), "is not empty", "import into a new directory; keep the old one apart")
        if used_otherwise.exists() or (not alone and (work_dir / REGISTRY_DIRECTORY).exists()):
            was = "a master of several" if alone else "a cluster of one host"
            raise refused("work_dir", str(work_dir), f"was used by {was}", "import into a new directory")
    except OSError as error:
        fail(f"work_dir: {ours} cannot be read: {error.strerror}; name a directory this user may read")
    return path


@contextlib.contextmanager
def _reading(file: Path) -> Iterator[BinaryIO]:
    try:
        if str(file) == "-":
            yield sys.stdin.buffer
        else:
            with file.expanduser().open("rb") as opened:
                yield opened
    except OSError as error:
        fail(f"{file}: {error.strerror}; name a file that `mesos-actor registry export` has written", 2)


registry = Subcommands("Show, back up and restore the masters' state: show, export, import.", show, export, import_)
