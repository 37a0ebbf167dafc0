"""Parses image manifests, indexes and configurations, selects the image for this host's platform, and decides how a
command runs in that image.

An index has an image for each platform. An architecture's *variants* are levels that include those before them:
`amd64/v3` is x86-64-v3 and needs AVX2, `arm/v7` needs a processor of ARMv7 or newer. Source: OCI image-spec
image-index.md ("Platform Variants"); the x86-64 psABI, "Micro-Architecture Levels"; containerd's platforms package for
what an empty variant means.

As in `docker run`, the task's arguments replace the image's Cmd and follow its Entrypoint, and the task's environment
overrides the image's. A task entrypoint replaces both Entrypoint and Cmd. So does a shell command, which runs in the
image's /bin/sh (Mesos: isolators/docker/runtime.cpp, "shell=1").

Source: OCI image-spec manifest.md, image-index.md, config.md; Docker's "Image Manifest Version 2, Schema 2".
"""

import platform
import posixpath
import re
import signal
from collections.abc import Sequence
from pathlib import Path

import msgspec

from mesos_actor.isolation.images.blob import checked_digest
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.tar import MAX_ID
from mesos_actor.isolation.pipeline.command import CommandError
from mesos_actor.protocol.messages.values import COMMAND, Check, Command
from mesos_actor.protocol.validation.checks import MAX_CHECK_MS, MIN_INTERVAL_MS, check_error
from mesos_actor.protocol.validation.mounts import MAX_DATA_PATH_CHARS, MAX_DATA_PATHS

MAX_JSON_BYTES = 4 << 20
"""Maximum size of a manifest, index or configuration (registries accept manifests up to 4 MiB)."""
MAX_JSON_COMMAS = 100_000
"""The most commas, and so values, in a manifest, index or configuration. No other thread of the agent runs while one is
decoded.
"""
MAX_LAYERS = 127
"""Maximum layers per image, as in Docker. overlayfs allows 500."""
MAX_INDEX_DEPTH = 4
"""The limit on image indexes that are nested inside each other."""
MAX_INDEX_ENTRIES = 10_000
"""The most entries of an image index."""
MAX_ENV = 10_000
"""The most items in a list of an image's configuration, such as its environment."""

OCI_INDEX = "application/vnd.oci.image.index.v1+json"
"""The media type of an OCI image index."""
OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
"""The media type of an OCI image manifest."""
DOCKER_LIST = "application/vnd.docker.distribution.manifest.list.v2+json"
"""The media type of Docker's manifest list."""
DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
"""The media type of Docker's image manifest."""
INDEXES = (OCI_INDEX, DOCKER_LIST)
"""The media types of documents that list an image for each platform."""
MANIFESTS = (OCI_MANIFEST, DOCKER_MANIFEST)
"""The media types of documents that describe one image."""
REF_NAME = "org.opencontainers.image.ref.name"
"""The OCI annotation that names an image in a layout."""
FULL_NAME = "io.containerd.image.name"
"""The annotation in which containerd and Docker store the full image name; `REF_NAME` then holds only the tag."""


class Platform(msgspec.Struct, frozen=True):
    """The platform for which an image is built: architecture, operating system and variant."""

    architecture: str = ""
    os: str = ""
    variant: str = ""


class Descriptor(msgspec.Struct, frozen=True, rename="camel"):
    """An OCI descriptor, which refers to a blob of an image by its media type, digest and size in bytes."""

    digest: str
    size: int
    media_type: str = ""
    platform: Platform | None = None
    annotations: dict[str, str] = {}
    urls: list[str] = []

    @property
    def is_attestation(self) -> bool:
        """Whether this entry of an index only describes a build. Source: BuildKit's "Image attestation storage"."""
        return self.annotations.get("vnd.docker.reference.type") == "attestation-manifest"


class _Document(msgspec.Struct, frozen=True, rename="camel"):
    """An index or a manifest, depending on which fields are present."""

    schema_version: int = 0
    media_type: str = ""
    manifests: list[Descriptor] | None = None
    config: Descriptor | None = None
    layers: list[Descriptor] | None = None


class Manifest(msgspec.Struct, frozen=True):
    """An image's manifest: the descriptors of its configuration and its layers."""

    config: Descriptor
    layers: tuple[Descriptor, ...]


class Healthcheck(msgspec.Struct, frozen=True, rename="pascal"):
    """An image's HEALTHCHECK. Zero and None mean Docker's default."""

    test: tuple[str, ...] | None = None
    interval_ns: int | None = msgspec.field(default=None, name="Interval")
    timeout_ns: int | None = msgspec.field(default=None, name="Timeout")
    retries: int | None = None


class ImageConfig(msgspec.Struct, frozen=True):
    """An image's configuration, with its defaults for running a container. None and empty are equivalent, as
    in Docker.
    """

    entrypoint: tuple[str, ...] = ()
    cmd: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    working_dir: str = ""
    user: str = ""
    stop_signal: str = ""
    diff_ids: tuple[str, ...] = ()
    """Digests of the layers' plain archives, lowest first."""
    architecture: str = ""
    volumes: tuple[str, ...] = ()
    healthcheck: Healthcheck | None = None
    shell: tuple[str, ...] = ()

    @property
    def data_paths(self) -> tuple[str, ...]:
        """The first of its `volumes`, absolute, and short enough for a message."""
        return tuple(_absolute(path)[:MAX_DATA_PATH_CHARS] for path in self.volumes[:MAX_DATA_PATHS])


class _Settings(msgspec.Struct, frozen=True, rename="pascal"):
    entrypoint: list[str] | None = None
    cmd: list[str] | None = None
    env: list[str] | None = None
    working_dir: str | None = None
    user: str | None = None
    stop_signal: str | None = None
    volumes: dict[str, object] | None = None
    healthcheck: Healthcheck | None = None
    shell: list[str] | None = None


class _RootFs(msgspec.Struct, frozen=True):
    type: str = "layers"
    diff_ids: list[str] | None = None


class _Config(msgspec.Struct, frozen=True):
    config: _Settings | None = None
    rootfs: _RootFs = _RootFs()
    architecture: str = ""
    os: str = ""


def decoded[T](data: bytes, kind: type[T], what: str) -> T:
    """Decode the JSON `data` as `kind`. Raises ImageError."""
    if len(data) > MAX_JSON_BYTES:
        raise ImageError(f"{what}: more than {MAX_JSON_BYTES} bytes")
    if data.count(b",") > MAX_JSON_COMMAS:
        raise ImageError(f"{what}: more than {MAX_JSON_COMMAS} values")
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ImageError(f"{what}: the document is malformed: {error}") from None


def parse_document(data: bytes, what: str) -> Manifest | tuple[Descriptor, ...]:
    """A manifest, or the entries of an index. Raises ImageError."""
    document = decoded(data, _Document, what)
    if document.schema_version != 2:
        raise ImageError(
            f"{what}: schemaVersion is {document.schema_version}; only 2 is supported: push the image again"
        )
    if document.manifests is not None:
        if document.media_type and document.media_type not in INDEXES:
            raise ImageError(f"{what}: an index of the unknown type {document.media_type!r}")
        if len(document.manifests) > MAX_INDEX_ENTRIES:
            raise ImageError(f"{what}: more than {MAX_INDEX_ENTRIES} entries")
        return tuple(_checked(entry, what) for entry in document.manifests)
    if document.config is None or document.layers is None:
        raise ImageError(f"{what}: it is neither an index nor a manifest: 'config' or 'layers' is missing")
    if document.media_type and document.media_type not in MANIFESTS:
        raise ImageError(f"{what}: a manifest of the unknown type {document.media_type!r}")
    if len(document.layers) > MAX_LAYERS:
        raise ImageError(f"{what}: {len(document.layers)} layers; at most {MAX_LAYERS} are accepted")
    config = _checked(document.config, what)
    if config.size > MAX_JSON_BYTES:
        raise ImageError(f"{what}: its configuration has {config.size} bytes, more than {MAX_JSON_BYTES}")
    return Manifest(config, tuple(_checked(layer, what) for layer in document.layers))


def _checked(descriptor: Descriptor, what: str) -> Descriptor:
    checked_digest(descriptor.digest, what)
    if descriptor.size < 0:
        raise ImageError(f"{what}: the size of {descriptor.digest} is {descriptor.size}")
    return descriptor


def parse_config(data: bytes, what: str) -> ImageConfig:
    """Parse an image's configuration. Raises ImageError for a configuration that does not describe a Linux image."""
    config = decoded(data, _Config, what)
    if config.os not in ("", "linux"):
        raise ImageError(f"{what}: the image is for {config.os!r}, not for linux")
    diff_ids = config.rootfs.diff_ids or []
    if len(diff_ids) > MAX_LAYERS:
        raise ImageError(f"{what}: {len(diff_ids)} layers; at most {MAX_LAYERS} are accepted")
    settings = config.config or _Settings()
    volumes = list(settings.volumes or ())
    lists = {"Entrypoint": settings.entrypoint, "Cmd": settings.cmd, "Env": settings.env, "Volumes": volumes}
    for field, values in lists.items():
        if values and (len(values) > MAX_ENV or any("\0" in value for value in values)):
            raise ImageError(f"{what}: {field} has more than {MAX_ENV} items or a NUL character")
    return ImageConfig(
        tuple(settings.entrypoint or ()),
        tuple(settings.cmd or ()),
        tuple(settings.env or ()),
        settings.working_dir or "",
        settings.user or "",
        settings.stop_signal or "",
        tuple(checked_digest(diff_id, what) for diff_id in diff_ids),
        config.architecture,
        tuple(volumes),
        settings.healthcheck,
        tuple(settings.shell or ()),
    )


_ARCHITECTURES = {
    "x86_64": ("amd64", ""),
    "i686": ("386", ""),
    "i586": ("386", ""),
    "aarch64": ("arm64", ""),
    "armv8l": ("arm", "v8"),
    "armv7l": ("arm", "v7"),
    "armv6l": ("arm", "v6"),
    "armv5tel": ("arm", "v5"),
    "loongarch64": ("loong64", ""),
}
"""Kernel machine name -> Go's architecture and variant names, where they differ."""
_PLAIN_LEVEL = {"amd64": 1.0, "arm": 7.0, "arm64": 8.0}
"""The level assumed for an image without a variant."""
_VARIANT = re.compile(r"v(\d{1,2}(?:\.\d{1,2})?)", re.ASCII).fullmatch

_X86_LEVELS = (
    ("v2", {"cx16", "lahf_lm", "popcnt", "pni", "sse4_1", "sse4_2", "ssse3"}),
    ("v3", {"abm", "avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "movbe", "xsave"}),
    ("v4", {"avx512bw", "avx512cd", "avx512dq", "avx512f", "avx512vl"}),
)
"""Each level with the processor flags (Linux names) that it adds to the previous one."""


def own_platform() -> Platform:
    """This host's platform, with the highest level that its processor supports."""
    machine = platform.machine()
    architecture, variant = _ARCHITECTURES.get(machine, (machine, ""))
    if architecture == "amd64":
        variant = x86_level(Path("/proc/cpuinfo").read_text(errors="replace"))
    return Platform(architecture, "linux", variant)


def x86_level(cpuinfo: str) -> str:
    """`v1` to `v4`, by the flags of the first processor in /proc/cpuinfo."""
    line = next((line for line in cpuinfo.splitlines() if line.startswith("flags")), "")
    flags = set(line.partition(":")[2].split())
    level = "v1"
    for name, needed in _X86_LEVELS:
        if not needed <= flags:
            break
        level = name
    return level


def _level(named: Platform) -> float:
    """The variant's numeric level. Infinite for an unrecognized variant, because host support is unknown."""
    found = _VARIANT(named.variant)
    if found is not None:
        return float(found[1])
    return float("inf") if named.variant else _PLAIN_LEVEL.get(named.architecture, 0.0)


def choose(entries: tuple[Descriptor, ...], own: Platform, what: str) -> Descriptor:
    """Choose the first image with the highest level that `own` supports. An image without a platform matches any host.
    Raises ImageError listing the available platforms."""
    images = [entry for entry in entries if entry.media_type in ("", *INDEXES, *MANIFESTS)]
    fitting = []
    for entry in images:
        named = entry.platform or Platform(own.architecture, own.os)
        same = (named.architecture, named.os) == (own.architecture, own.os)
        if same and _level(named) <= _level(own):
            fitting.append((_level(named), entry))
    if fitting:
        return max(fitting, key=lambda found: found[0])[1]
    known = sorted({_text(entry.platform) for entry in images if entry.platform is not None})
    raise ImageError(f"{what}: no image for {_text(own)}; it has {', '.join(known[:20]) or 'none'}")


def _text(named: Platform) -> str:
    return "/".join(filter(None, (named.os, named.architecture, named.variant)))


DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The PATH for images that set none, as in Docker."""


class ImageRun(msgspec.Struct, frozen=True):
    """The command to execute in an image, merged from the task's command and the image's defaults."""

    argv: tuple[str, ...]
    env: dict[str, str]
    working_dir: str
    """An absolute path in the image; `/` by default. Created if missing, as Docker does."""
    user: str
    """The user as given by the image or task; see `resolve_user`."""
    volumes: tuple[str, ...]
    """The absolute paths of the image's VOLUME directories. Created if missing."""
    stop_signal: int
    """The number of the signal that stops the image's program; 0 for the default, SIGTERM."""


class ImageUser(msgspec.Struct, frozen=True):
    """A user account in an image."""

    uid: int
    gid: int
    groups: tuple[int, ...]
    home: str


def run_in_image(command: Command, image: ImageConfig) -> ImageRun:
    """Merge `command` with `image`. Raises CommandError if neither specifies a program, or for an unknown
    stop signal."""
    own = None if command.container is None else command.container.entrypoint
    if command.shell:
        argv = ("/bin/sh", "-c", *command.argv)
    elif own is not None:
        argv = (*own, *command.argv)
    else:
        # ENTRYPOINT [""] removes the entrypoint of a base image.
        argv = (() if image.entrypoint == ("",) else image.entrypoint) + (command.argv or image.cmd)
    if not argv or not argv[0]:
        raise CommandError("command.argv: is empty, and the image names no program either; name a program")
    env = {"PATH": DEFAULT_PATH}
    for item in image.env:
        name, equals, value = item.partition("=")
        if name and equals:
            env[name] = value
    env.update(command.env)
    volumes = tuple(map(_absolute, image.volumes))
    stop_signal = 0 if command.shell else _stop_signal(image.stop_signal)  # a shell would not pass it on
    return ImageRun(argv, env, _absolute(image.working_dir), command.user or image.user, volumes, stop_signal)


DOCKER_CHECK_MS = 30_000
"""Docker's default for a HEALTHCHECK's interval and timeout."""
DOCKER_RETRIES = 3
"""Docker's default for the failures in a row after which a HEALTHCHECK has failed."""
FIRST_PROBE_MS = 1_000
"""The delay before the first probe of an image's HEALTHCHECK."""


def check_of(image: ImageConfig) -> Check | None:
    """Return the image's HEALTHCHECK; None if it has none. Raises CommandError if it cannot be run."""
    healthcheck = image.healthcheck
    if healthcheck is None or not healthcheck.test or healthcheck.test[0] == "NONE":
        return None

    form, *words = healthcheck.test
    if form == "CMD-SHELL":
        words = [*(image.shell or ("/bin/sh", "-c")), *words]
    check = Check(
        COMMAND,
        tuple(words),
        delay_ms=FIRST_PROBE_MS,
        interval_ms=_check_time_ms(healthcheck.interval_ns),
        timeout_ms=_check_time_ms(healthcheck.timeout_ns),
        grace_ms=0,
        consecutive_failures=healthcheck.retries or DOCKER_RETRIES,
    )

    problem = check_error(check, None) if form in ("CMD", "CMD-SHELL") else f"it begins with {form!r:.40}"
    if problem:
        raise CommandError(f"image: its HEALTHCHECK cannot be used ({problem}); set container.healthcheck = false")
    return check


def _check_time_ms(time_ns: int | None) -> int:
    if not time_ns:
        return DOCKER_CHECK_MS
    return min(max(MIN_INTERVAL_MS, time_ns // 1_000_000), MAX_CHECK_MS)


def _absolute(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/"))


def _stop_signal(text: str) -> int:
    """Parse `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`. Returns 0 for SIGTERM or an empty text. Raises CommandError."""
    name = text.upper().removeprefix("SIG") or "TERM"
    offset = 0
    if real_time := re.fullmatch(r"(RTMIN|RTMAX)([+-][0-9]{1,2})", name):
        name = real_time[1]
        offset = int(real_time[2])
    number = _number(name) or signal.Signals.__members__.get(f"SIG{name}", 0) + offset
    if not 0 < number <= signal.SIGRTMAX:
        raise CommandError(f"image: its StopSignal {text!r:.40} is no signal; build it with a name such as SIGQUIT")
    return 0 if number == signal.SIGTERM else number


def resolve_user(user: str, passwd: str, group: str) -> ImageUser:
    """Resolve `USER[:GROUP]` (names or numbers) with the image's /etc/passwd and /etc/group. Empty means root.

    As in Docker, a number is never taken for a name, and a numeric user without an entry gets root's group and the home
    `/`. A trailing `:` is ignored. Raises CommandError.
    """
    name, _, group_name = user.partition(":")
    users = [line for line in _lines(passwd, 7) if _number(line[2]) is not None and _number(line[3]) is not None]
    groups = [line for line in _lines(group, 4) if _number(line[2]) is not None]
    number = _number(name or "0")
    entry = next((line for line in users if (line[0] == name if number is None else int(line[2]) == number)), None)
    if entry is not None:
        found = ImageUser(int(entry[2]), int(entry[3]), (), entry[5] or "/")
    elif number is not None:
        found = ImageUser(number, 0, (), "/")
    else:
        raise CommandError(f"user: the image's /etc/passwd has no user {name!r}; give a number, or a user that it has")
    if group_name:
        gid = _number(group_name)
        if gid is None:
            gid = next((int(line[2]) for line in groups if line[0] == group_name), None)
        if gid is None:
            raise CommandError(f"user: the image's /etc/group has no group {group_name!r}; give a number")
        found = msgspec.structs.replace(found, gid=gid)
    elif entry is not None:
        member_of = tuple(sorted({int(line[2]) for line in groups if entry[0] in line[3].split(",")} - {found.gid}))
        found = msgspec.structs.replace(found, groups=member_of)
    if max(found.uid, found.gid, *found.groups, 0) > MAX_ID:
        raise CommandError(f"user: {user!r} has a number above {MAX_ID}")
    return found


def accounts_of(passwd: str, limit: int) -> dict[str, int]:
    """The ids of the last `limit` users in an image's /etc/passwd, by name. An image's own users come last."""
    accounts = {}
    for line in _lines(passwd, 7)[-limit:]:
        user_id = _number(line[2])
        if user_id is not None and re.fullmatch(r"[\w.$-]{1,32}", line[0], re.ASCII):
            accounts[line[0]] = user_id
    return accounts


def _number(text: str) -> int | None:
    return int(text) if text.isascii() and text.isdigit() and len(text) < 11 else None


def _lines(text: str, fields: int) -> Sequence[list[str]]:
    """Split each line into fields, padded with empty ones: some files omit the shell or the group members."""
    return [(line.split(":") + [""] * fields)[:fields] for line in text.splitlines()]
