"""The leader's child process that writes today's backup, and deletes the oldest. It prints the path, or the failure."""

import errno
import shutil
import sys
import time
from pathlib import Path

import msgspec

from mesos_actor.apps.backups.file import BackupWriter, replacing
from mesos_actor.apps.backups.history import fetch_history
from mesos_actor.apps.backups.port import BackupPlan
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.messages.history import HistoryRows
from mesos_actor.protocol.space import fit_error
from mesos_actor.raft.backup import decode_backup
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.registry_client import read_registry
from mesos_actor.runtime.connection import Connection

TIMEOUT_S = 60.0
"""The timeout of the backup's requests to the master."""
PARTIAL_SUFFIX = "-no-history.json"
"""The end of the name of a backup that lacks the history."""


async def back_up(client: Client, plan: BackupPlan) -> Path:
    """Write today's backup unless it exists, and return its path. Raises MesosActorError, OSError.

    If only the history fails, the registry is first saved under another name, so that the next attempt still tries for
    a whole backup.
    """
    directory = Path(plan.directory)
    directory.mkdir(mode=0o700, exist_ok=True)
    registry = await read_registry(client)

    # With the id in the name, a cluster that was founded anew by mistake does not delete its predecessor's backups.
    cluster_id = decode_backup(registry.data).cluster_id
    any_day = f"{cluster_id}-????-??-??"
    path = directory / f"{cluster_id}-{time.strftime('%Y-%m-%d', time.gmtime())}.json"
    partial = directory / f"{path.stem}{PARTIAL_SUFFIX}"
    for draft in directory.glob(f".{any_day}*.json.*"):
        draft.unlink(missing_ok=True)

    if not path.exists():
        _check_space(plan, len(registry.data))
        try:
            await _write_whole(client, plan, path, registry.data, registry.source)
        except (MesosActorError, OSError) as error:
            with replacing(partial) as file:
                BackupWriter(file, registry.data).finish()
            _delete_oldest(plan, any_day + PARTIAL_SUFFIX, partial)
            raise Unavailable(f"the history is missing, and {partial.name} has only the registry: {error}") from error

    partial.unlink(missing_ok=True)
    _delete_oldest(plan, f"{any_day}.json", path)
    whole = sorted(directory.glob(f"{any_day}.json"))
    for old in directory.glob(any_day + PARTIAL_SUFFIX):
        if len(whole) >= plan.count and old < whole[0]:
            old.unlink(missing_ok=True)
    return path


async def _write_whole(client: Client, plan: BackupPlan, path: Path, registry: bytes, master: str) -> None:
    with replacing(path) as file:
        writer = BackupWriter(file, registry)

        def add(rows: HistoryRows) -> None:
            _check_space(plan)
            writer.add(rows)

        await fetch_history(client, master, add)
        writer.finish()


def _delete_oldest(plan: BackupPlan, pattern: str, todays: Path) -> None:
    others = sorted(set(todays.parent.glob(pattern)) - {todays}, reverse=True)
    for old in others[plan.count - 1 :]:
        old.unlink(missing_ok=True)


def _check_space(plan: BackupPlan, needed_bytes: int = 0) -> None:
    disk = shutil.disk_usage(plan.directory)
    if error := fit_error(needed_bytes, disk.free - min(plan.low_bytes, disk.total // 5)):
        raise OSError(errno.ENOSPC, f"the disk is nearly full: {error}" if needed_bytes else "the disk is nearly full")


def main() -> int:
    plan = msgspec.json.decode(sys.argv[1], type=BackupPlan)
    cluster = Connection(plan.master, plan.key_dir, insecure=not plan.key_dir, timeout_s=TIMEOUT_S)
    try:
        print(cluster.call(lambda client: back_up(client, plan)))
    except (MesosActorError, OSError) as error:
        print(error)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
