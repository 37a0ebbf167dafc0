"""Reads the local files that are sent with a task for the agent to unpack.

A relative path in `uris` names a local file; an absolute path names a file on the agent. A small file becomes a
part of the task. A larger one is only named here, and `workdirs` sends it to the masters.
"""

import base64
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
lazy import hashlib
lazy import tempfile

import msgspec

from mesos_actor.features.job_client.shell.admitting.configuration import with_configuration
from mesos_actor.features.jobs.specs.fields import (
    MAX_EXPANDED_BYTES,
    check_instance_count,
    check_text,
    count_items,
    size_of,
)
from mesos_actor.features.jobs.specs.jobs import BatchSpec, batch_spec, with_defaults
from mesos_actor.features.jobs.specs.placeholders import (
    Item,
    check_filled_size,
    check_supported,
    fill,
    placeholders_in,
    values_of,
)
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.features.job_client.shell.admitting.overwrites import refuse_overwritten_inputs
lazy from mesos_actor.features.job_client.shell.sending.requirements import PYLOCK, names_file, requirements_of
lazy from mesos_actor.features.job_client.shell.sending.sent_files import SentFile
lazy from mesos_actor.features.job_client.shell.sending.sweep_tables import read_table
lazy from mesos_actor.features.jobs.specs.workers import worker_specs

MAX_INLINE_BYTES = 256 << 10
"""The largest local file that becomes a part of the task."""
_BUNDLE_NAME = re.compile(r"(requirements|pylock)\.[0-9a-f]{8}\.(txt|toml)")
"""The file that `_carried_packages` makes."""


def with_local_files(spec: Any, where: str = "", workdir: str = "", keeps_times: bool = True) -> Any:
    """Return a parsed, unvalidated batch or service spec with its relative `uris` embedded as `files` and its output
    paths made absolute. Raises InvalidInput if a file is unreadable or too large; with `where` (`.` for the top),
    its text begins with the whole key. `workdir` and `keeps_times` are what an inner table inherits."""
    if not isinstance(spec, Mapping):
        return spec
    spec = with_defaults(spec)
    workdir = str(spec.get("workdir", workdir))
    if where == ".":
        keeps_times = sends_times(spec)
    try:
        done = with_configuration(dict(spec))
        volume_keys, renamed_files = _sent_volumes(done, keeps_times)
        done |= volume_keys
        if isinstance(done.get("table"), str):
            done["table"] = _read_rows(done["table"])
        items = _items_of(done)
        carried = _carried(_texts(done, "uris"), items, keeps_times)
        files = [*carried.get("files", []), *renamed_files]
        if files and isinstance(done.get("files", []), list):
            carried["files"] = [*done.get("files", []), *files]
        done |= _absolute_outputs(done, items) | carried
        if packages := _texts(done, "packages"):
            done |= _carried_packages(packages, done.get("files", []), workdir)
    except InvalidInput as error:
        raise InvalidInput(f"{where[1:]}{error}") from None
    for key in ("service", "task", "init", "sidecar"):
        if isinstance(tables := done.get(key), list):
            done[key] = _each_with_local_files(tables, key, where, workdir, keeps_times)
    return done


def _each_with_local_files(tables: list[Any], key: str, where: str, workdir: str, keeps_times: bool) -> list[Any]:
    """Many tables may name one file, so this stops as soon as they have grown too large together."""
    done = []
    size_bytes = 0
    items = 0
    for number, table in enumerate(tables):
        done.append(with_local_files(table, where and f"{where}{key}[{number}].", workdir, keeps_times))
        size_bytes += size_of(done[-1]) - size_of(table)
        if size_bytes > MAX_EXPANDED_BYTES:
            raise InvalidInput(
                f"{where[1:]}{key}[{number}]: with this, the local files add more than {MAX_EXPANDED_BYTES >> 20} MiB "
                "to the job; send shared files as a workdir, or split the job"
            )
        items += count_items(done[-1])
        check_instance_count(items)
    return done


def _read_rows(path: str) -> list[dict[str, str]]:
    try:
        return read_table(path)
    except InvalidInput as error:
        raise InvalidInput(f"table: {error}") from None


def _items_of(table: Mapping[str, Any]) -> Sequence[Item]:
    """Return the items of `each` or the rows of `table`; none for an invalid value, which the spec's check refuses."""
    key = "table" if "table" in table else "each"
    kind: Any = list[dict[str, str]] if key == "table" else list[str]
    try:
        items: list[Item] = msgspec.convert(table.get(key, []), kind)
    except msgspec.ValidationError:
        return []

    patterns = [table[name] for name in ("stdout", "stderr") if isinstance(table.get(name), str)]
    check_filled_size([*patterns, *_texts(table, "output_files"), *_texts(table, "uris")], items, key)
    return items


def _values_of_all(items: Sequence[Item]) -> Iterator[dict[str, str]]:
    return (values_of(item, index) for index, item in enumerate(items))


def sends_times(job: Mapping[str, Any]) -> bool:
    """Whether a job's folders keep their times. Those of services do not: another archive is another version, so a
    `touch` or a new checkout would restart all instances.
    """
    return "task" in job


def checked_batch(data: Any, written: Any, job_file: str = "") -> BatchSpec:
    """Validate a new batch. `written` is what `with_local_files` was given for it. Raises InvalidInput."""
    spec = batch_spec(data)
    spec.check_names()
    if spec.service:
        worker_specs(spec)
    if spec.saves_output:
        refuse_overwritten_inputs(spec, written, job_file)
    return spec


def _texts(table: Mapping[str, Any], key: str) -> list[str]:
    """Return a list of texts; an empty one for any other value, which the spec's check refuses."""
    value = table.get(key)
    return value if isinstance(value, list) and all(isinstance(item, str) for item in value) else []


def _absolute_outputs(table: Mapping[str, Any], items: Sequence[Item]) -> dict[str, Any]:
    """Return the keys that name output files, each file with a directory that is the same for all items."""

    def absolute(pattern: str, key: str) -> str:
        if not pattern or pattern.startswith("/"):
            return pattern
        directory = str(Path.cwd())
        pattern = pattern.removeprefix("./")
        paths = [fill(pattern.partition("%")[0], values) for values in _values_of_all(items)]
        if any(path.startswith("/") for path in paths):
            if not all(path.startswith("/") for path in paths):
                raise InvalidInput(f"{key}: only some of the items are absolute paths; write all in the same way")
            directory = os.path.commonpath([path.rpartition("/")[0] or "/" for path in paths])
        return f"{directory.replace('%', '%%')}/{pattern}"

    keys: dict[str, Any] = {
        key: absolute(table[key], key) for key in ("stdout", "stderr") if isinstance(table.get(key), str)
    }
    if pairs := [text.partition("=") for text in _texts(table, "output_files")]:
        keys["output_files"] = [f"{path}={absolute(target or path, 'output_files')}" for path, _, target in pairs]
    return keys


def _sent_volumes(table: Mapping[str, Any], keeps_times: bool) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """Return the keys that send the local sources of `container.volumes` along, and mount them from the sandbox;
    and the packed files that get another name there, because theirs is taken."""
    container = table.get("container")
    uris = _texts(table, "uris")
    if not isinstance(container, Mapping) or uris != (table.get("uris") or []):
        return {}, []

    uris = list(uris)
    volumes = []
    renamed: dict[str, dict[str, Any]] = {}
    for text in _texts(container, "volumes"):
        source, colon, rest = text.partition(":")
        if colon and source.startswith(("./", "../")):
            path = os.path.normpath(source)
            name = _name(path)
            if name not in map(_name, uris):
                uris.append(path)
            elif path not in map(os.path.normpath, uris):
                name = f"{_sha256(os.fsencode(path))[:8]}-{name}"
                renamed[name] = _packed(path, keeps_times) | {"name": name, "sources": [path]}
            source = f"./{name}"
        volumes.append(source + colon + rest)

    if not any(volume.startswith("./") for volume in volumes):
        return {}, []
    return {"uris": uris, "container": {**container, "volumes": volumes}}, list(renamed.values())


def _is_local(uri: str) -> bool:
    return bool(uri) and not uri.startswith("/") and "://" not in uri


def _carried(uris: list[str], items: Sequence[Item], keeps_times: bool) -> dict[str, Any]:
    """Return the keys that hold the local files among `uris`."""
    columns = tuple(items[0]) if items and isinstance(items[0], dict) else ()
    for uri in uris if items else ():
        check_supported(uri, "uris", columns)
    varying = [uri for uri in uris if items and placeholders_in(uri, columns)]
    files = dict[str, Any]()
    size_bytes = 0
    for values in _values_of_all(items) if varying else ():
        for path in filter(_is_local, (fill(uri, values) for uri in varying)):
            _check_names([fill(uri, values) for uri in uris])
            if path not in files:
                files[path] = _packed(path, keeps_times)
                size_bytes += len(files[path]["data"])
            if size_bytes > MAX_SPEC_BYTES:
                raise InvalidInput("uris: the items' files are too large to send along; give absolute paths or URLs")
    keys: dict[str, Any] = {"item_files": files} if files else {}
    if local := [uri for uri in uris if _is_local(uri) and uri not in varying]:
        _check_names(uris)
        keys["uris"] = [uri for uri in uris if uri not in local]
        keys["files"] = [_packed_with_source(uri, keeps_times) for uri in local]
    return keys


def _carried_packages(packages: list[str], files: list[Any], workdir: str = "") -> dict[str, Any]:
    """Return the keys that hold `packages` as one file, if they name local files."""
    sent = [file.get("name") for file in files if isinstance(file, dict)]
    if "same" in packages or not any(
        names_file(package) and _is_local(package) and package not in sent for package in packages
    ):
        return {}
    # A workdir that was sent earlier has only its name on the masters.
    wanted = requirements_of(packages, Path(workdir) if os.access(workdir, os.F_OK) else Path())
    content = inline_keys(wanted.text.encode())
    digest = _sha256((wanted.text + wanted.python).encode())[:8]
    name = f"pylock.{digest}.toml" if wanted.text.startswith(PYLOCK) else f"requirements.{digest}.txt"
    return {"packages": wanted.to_packages(name), "files": [*files, {"name": name, "sources": packages, **content}]}


def _check_names(uris: list[str]) -> None:
    """Raise InvalidInput if two files would have the same name in the sandbox."""
    found: dict[str, str] = {}
    for uri in uris:
        name = _name(uri)
        if uri != found.setdefault(name, uri):
            text = f"{found[name]!r} and {uri!r} would both be {name!r} in the sandbox"
            raise InvalidInput(f"uris: {text}: rename one file, or put both into a directory and name the directory")


def _name(path: str) -> str:
    """Return the file's name in the sandbox."""
    return os.path.basename(os.path.abspath(path))  # noqa: PTH100, PTH119 - a link keeps its name


def _packed(path: str, keeps_times: bool = True) -> dict[str, Any]:
    """Pack a file, or a directory as an archive. Tells the user how that archive differs from the directory."""
    check_text(path, "uris")
    if path.endswith("#extract"):
        return _packed(path.removesuffix("#extract"), keeps_times) | {"extract": True}

    file = SentFile(path, keeps_times=keeps_times)
    if file.folder is not None and file.folder.differs:
        tell(file.folder.describe())

    content = file.packed(MAX_INLINE_BYTES)
    keys = {"data": "", "stored": str(Path(path).absolute())} if content is None else inline_keys(content)
    is_executable = bool(file.found.st_mode & 0o111)
    return {"name": _name(path), **keys, "directory": file.folder is not None, "executable": is_executable}


def _packed_with_source(uri: str, keeps_times: bool) -> dict[str, Any]:
    file = _packed(uri, keeps_times)
    path = uri.removesuffix("#extract")
    return file if os.path.normpath(path) == file["name"] else file | {"sources": [path]}


def has_changed(file: Mapping[str, Any], sources: list[str], folder: Path) -> bool:
    """Whether `folder` has another version of a file that was sent earlier. Raises InvalidInput."""
    paths = [path for path in map(Path, sources) if path.resolve().is_relative_to(folder.resolve())]
    if _BUNDLE_NAME.fullmatch(file["name"]):
        if any(names_file(path.name) and path.exists() for path in paths):
            return file["name"] not in _carried_packages(sources, []).get("packages", ())
        return False

    paths.append(folder / file["name"])
    return any(_has_other_content(path, file) for path in paths if path.exists())


def _has_other_content(path: Path, file: Mapping[str, Any]) -> bool:
    digest = _packed(str(path)).get("sha256")
    if digest is None:
        with tempfile.TemporaryFile() as packed:
            SentFile(str(path)).pack(packed)
            packed.seek(0)
            digest = hashlib.file_digest(packed, "sha256").hexdigest()
    return digest not in (file.get("stored") or file.get("sha256", ""))


def inline_keys(data: bytes) -> dict[str, str]:
    """Return the keys of a carried file that hold this content."""
    return {"data": base64.b64encode(data).decode(), "sha256": _sha256(data)}


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


MAX_SPEC_BYTES = 16 * 1024 * 1024
"""The largest spec or job file."""
