"""Prepares a launch: creates the sandbox, fetches files, runs the isolators, and builds the launcher's `Program`.

Most launches are prepared on the loop, with one mkdir and a few system calls by the isolators. A launch that fetches
more than a few small files that it carries, or has a slow isolator, uses a thread, except while it waits for a pull
(pulls.py). The result is always delivered once, on the loop.
If the launch was cancelled meanwhile, the caller must clean up.
"""

import contextlib
import errno
import functools
import os
import signal
import threading
from collections.abc import Callable, Generator
from pathlib import Path

import msgspec

from mesos_actor.isolation.disk.homes import Homes
from mesos_actor.isolation.host_paths.accounts import Owner
from mesos_actor.isolation.host_paths.home_states import NO_HOME, HomeState
from mesos_actor.isolation.host_paths.processes import cancelled_by
from mesos_actor.isolation.host_paths.slow_starts import paths_of_launch
from mesos_actor.isolation.images.errors import FULL_ERRNOS
from mesos_actor.isolation.launcher.output_note import add_warning
from mesos_actor.isolation.launcher.program import UNLIMITED_BYTES, Program
from mesos_actor.isolation.output.attached import capacity_bytes
from mesos_actor.isolation.pipeline.command import (
    CommandError,
    argv_of,
    check_personal_account,
    directory_of,
    environment_of,
    host_identity,
    limits_of,
    owner_of,
    passed_on,
    path_of_host,
    shell_of,
    umask_of,
)
from mesos_actor.isolation.pipeline.fetch import Sources, fetch, write_carried
from mesos_actor.isolation.pipeline.fetch_context import FetchContext
from mesos_actor.isolation.pipeline.helper_process import FetchError
from mesos_actor.isolation.pipeline.isolator import Contribution, Isolation, IsolatorError, context_of
from mesos_actor.isolation.pipeline.own_view import AccountFiles, has_own_mounts_on_host, with_own_cgroup
from mesos_actor.isolation.pipeline.paths import make_sandbox, sandbox_of
from mesos_actor.isolation.pipeline.records import ExecContexts
from mesos_actor.isolation.pipeline.stubs import STUBS_DIRECTORY, Stubs
from mesos_actor.isolation.pipeline.submitters_shell import DEFAULT_LOCALE, STUBS, missing_locales, raised_limits
from mesos_actor.isolation.pipeline.volumes import check_handed, link_volumes, make_group_volumes, prepare_checkpoint
from mesos_actor.isolation.pipeline.working_directory import (
    has_own_directory,
    remove_earlier_copy,
    with_working_directory,
)
from mesos_actor.isolation.privacy.plan import with_privacy
from mesos_actor.protocol.environment import HOME_QUOTA_BYTES
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.values import Command, ContainerSpec
from mesos_actor.protocol.validation.network import BRIDGE

MAX_QUICK_FILES = 4
"""The most files that came with a launch and are written without a thread."""
MAX_QUICK_FILE_BYTES = 64 << 10
"""The largest file that came with a launch and is written without a thread."""
MIN_PIDS_FOR_REUSE = 32
"""The lowest process limit with which a task may reuse a container. A runner counts as one of its task's processes for
a moment, which a task with a lower limit could notice.
"""


def _needs_fetcher(launch: LaunchContainer) -> bool:
    """False for a few small files that came with the launch: a thread would cost more than writing them."""
    uris = launch.command.uris
    if uris and launch.command.image:  # it is prepared on a thread anyway
        return True

    for uri in uris:
        if uri.data is None or len(uri.data) > MAX_QUICK_FILE_BYTES:
            return True
        if uri.extract or uri.auto_extract or "/" in uri.output_file:
            return True
    return len(uris) > MAX_QUICK_FILES


def _explain(error: FetchError) -> IsolatorError:
    return IsolatorError("fetch-full" if error.full else "fetch", str(error), error.wanted_bytes)


@contextlib.contextmanager
def _preparing(context: FetchContext) -> Generator[None]:
    """Let the context watch and cancel the block, and turn every error into an IsolatorError."""
    try:
        with context.entered(), cancelled_by(context.cancelled):
            yield
    except FetchError as error:
        raise _explain(error) from None
    except CommandError as error:
        raise IsolatorError("spawn", str(error)) from None
    except IsolatorError:
        raise
    except Exception as error:  # noqa: BLE001 - a bug of ours must not leave the launch without an answer
        raise IsolatorError("fetch", f"internal error while preparing the launch: {error!r}") from None


def may_reuse_container(launch: LaunchContainer) -> bool:
    """Whether the launcher may consider a reused container (reuse/terms.py has its own conditions)."""
    # A volume may have been replaced under the same path, and an idle container would keep it busy.
    if launch.command.fresh_container or launch.executor or launch.volumes or launch.command.group_volumes:
        return False
    return not 0 < (launch.limits.pids or 0) < MIN_PIDS_FOR_REUSE


def may_take_shortcut(launch: LaunchContainer) -> bool:
    """Whether the launch has no terminal, and no mounts of its own choice. A shortcut's stop hook repeats the
    confinement while the task runs, and so could interfere with those. launcher/shortcut.py has its own conditions."""
    command = launch.command
    if launch.volumes or command.group_volumes or command.terminal:
        return False
    return command.container in (None, ContainerSpec(), ContainerSpec(network=BRIDGE))


def queue_of(launch: LaunchContainer) -> str:
    """The thread queue for a slow launch. A tenant with downloads, and each team, has its own: a slow server or a
    large archive delays no other. So has each job that names paths of the host, which may never answer."""
    if any(path.startswith("/") for path in paths_of_launch(launch)):
        return f"{launch.tenant} {launch.framework_id}"
    has_downloads = any(uri.is_download or uri.is_workdir for uri in launch.command.uris)
    return launch.tenant if launch.private or has_downloads else ""


class Sandbox(msgspec.Struct, frozen=True):
    """A container's sandbox directory: its path, its owner (None for the agent's own user), and the state of that
    owner's home.
    """

    path: str
    owner: Owner | None
    home_state: HomeState = HomeState.PRESENT


class Preparation:
    """Prepares containers for their launch: sandbox, fetched files, isolators, and the program for the launcher.
    `executor_environment` returns what a custom executor needs to connect and authenticate.
    """

    def __init__(
        self,
        work_dir: Path,
        isolation: Isolation,
        executor_environment: Callable[[ContainerId], dict[str, str]] | None,
        sources: Sources,
        homes: Homes,
    ) -> None:
        self._work_dir = work_dir
        self._isolation = isolation
        self._sources = sources
        self._homes = homes
        self._account_files = AccountFiles(work_dir / "accounts")
        self._stubs = Stubs(work_dir / STUBS_DIRECTORY)
        self._executor_environment = executor_environment

    def is_slow(self, launch: LaunchContainer) -> bool:
        """Whether the launch must be prepared on a thread. A running task can hold a volume's lock for any time."""
        if launch.command.has_folders or any(launch.team_name or volume.directory.root for volume in launch.volumes):
            return True

        container = launch.command.container
        if launch.is_of_a_team and container is not None and container.volumes:  # their mount points are resolved
            return True
        return _needs_fetcher(launch) or self._isolation.slow(launch)

    def make_sandbox(self, launch: LaunchContainer, home_state: HomeState) -> Sandbox:
        """Create the container's directory with the correct owner, and the files that need no fetcher. Raises
        IsolatorError."""
        try:
            check_personal_account(launch)
            path = sandbox_of(self._work_dir, launch.framework_id, launch.container_id)
            owner = None if launch.command.image else owner_of(launch.command.user)  # an image resolves its own user
            make_sandbox(path)
            ids = None if owner is None else (owner.user_id, owner.group_id)
            # Once the sandbox is the user's, their other tasks could hold its lock, and so stall the agent.
            if launch.command.uris and not _needs_fetcher(launch):
                write_carried(launch.command.uris, path, ids, launch.resources.disk_bytes())
            if ids is not None:
                os.chown(path, *ids)
        except FetchError as error:
            raise _explain(error) from None
        except InvalidInput as error:
            raise IsolatorError("sandbox", str(error)) from None
        except CommandError as error:
            raise IsolatorError("spawn", str(error)) from None
        except OSError as error:
            if error.errno in FULL_ERRNOS:
                reason = "full"
            elif error.errno == errno.ENOENT:
                reason = "host"
            else:
                reason = "sandbox"
            text = f"cannot make the sandbox: {error.strerror}: {error.filename}"
            raise IsolatorError(reason, text) from None
        return Sandbox(path, owner, home_state)

    def contribution(
        self, launch: LaunchContainer, sandbox: Sandbox, cancelled: threading.Event | None = None
    ) -> Contribution:
        """Prepare the isolators and return their merged contribution. Raises IsolatorError after rolling back."""
        if launch.command.group_volumes:
            try:
                make_group_volumes(launch, sandbox.path)
            except (CommandError, InvalidInput, OSError) as error:
                raise IsolatorError("sandbox", f"group_volumes: {error}") from None
        if launch.command.checkpoint is not None:
            try:
                prepare_checkpoint(launch, sandbox.path)
            except (InvalidInput, OSError) as error:
                raise IsolatorError("sandbox", f"checkpoint: {error}") from None
        if launch.command.handed is not None:
            try:
                check_handed(launch, sandbox.path)
            except (InvalidInput, OSError) as error:
                raise IsolatorError("sandbox", f"files_from: {error}") from None
        if launch.volumes and not launch.command.image:
            try:
                link_volumes(launch, sandbox.path)
            except (InvalidInput, OSError) as error:
                raise IsolatorError("sandbox", str(error)) from None
        stubs = self._stubs_of(launch)
        added = self._isolation.prepare(launch, sandbox.path, cancelled)
        if stubs:
            added = msgspec.structs.replace(added, env={**added.env, STUBS: stubs})
        if launch.private or launch.secrets or (added.cgroup and has_own_mounts_on_host(added)):
            added = self._with_own_view(launch, sandbox, added)
        if has_own_directory(launch):
            try:
                added = with_working_directory(added, launch, sandbox.path)
                ExecContexts(self._work_dir).write(launch.container_id, context_of(added))
            except (InvalidInput, OSError) as error:
                reason = "full" if isinstance(error, OSError) and error.errno in FULL_ERRNOS else "sandbox"
                raise IsolatorError(reason, f"cannot make the working directory: {error}") from None
            if _needs_fetcher(launch):
                self._sources.note_inputs(sandbox.path, launch.command.results)
        return added

    def _stubs_of(self, launch: LaunchContainer) -> str:
        try:
            shell = shell_of(launch)
            return self._stubs.provide(launch.principal, shell, path_of_host(launch)) if shell else ""
        except CommandError as error:
            raise IsolatorError("spawn", str(error)) from None
        except OSError as error:
            reason = "full" if error.errno in FULL_ERRNOS else "host"
            raise IsolatorError(reason, f"cannot write the stubs of the submitter's programs: {error}") from None

    def _with_own_view(self, launch: LaunchContainer, sandbox: Sandbox, added: Contribution) -> Contribution:
        try:
            home = ""
            if sandbox.owner is not None and sandbox.home_state is HomeState.NONE:
                home = self._homes.provide(launch, sandbox.owner)
                defaults = {**added.defaults, "HOME": home, HOME_QUOTA_BYTES: str(self._homes.limit_bytes)}
                added = msgspec.structs.replace(added, defaults=defaults)
            added = with_privacy(added, launch, sandbox.path, self._work_dir, self._sources.hidden, home)
            if has_own_mounts_on_host(added):
                if home and sandbox.owner is not None:
                    added = self._account_files.with_account(added, sandbox.owner, home)
                if added.cgroup:
                    added = with_own_cgroup(added)
            ExecContexts(self._work_dir).write(launch.container_id, context_of(added))
        except (InvalidInput, OSError) as error:
            raise IsolatorError("host", f"cannot prepare the task's home, secrets and privacy: {error}") from None
        return added

    def new_fetch_context(self) -> FetchContext:
        """Return a context with the agent's present `fetcher_stall_timeout`."""
        return FetchContext(self._sources.downloads.settings.fetcher_stall_timeout_ms / 1_000)

    def fetch_and_prepare(
        self, launch: LaunchContainer, sandbox: Sandbox, context: FetchContext
    ) -> Contribution | None:
        """Fetch the files, then prepare the isolators. Returns None if the image must be pulled first; then go on with
        `prepare_after_pull`. Blocks. Raises only IsolatorError."""
        with _preparing(context):
            if _needs_fetcher(launch):
                self._fetch(launch, sandbox, context.cancelled)
            context.check()
            if launch.command.image and self._isolation.needs_pull(launch):
                return None
            return self.contribution(launch, sandbox, context.cancelled)

    def prepare_after_pull(self, launch: LaunchContainer, sandbox: Sandbox, context: FetchContext) -> Contribution:
        """Prepare the isolators without asking the registry again. Blocks. Raises only IsolatorError."""
        assert launch.command.container is not None
        container = msgspec.structs.replace(launch.command.container, pull="missing")
        command = msgspec.structs.replace(launch.command, container=container)
        with _preparing(context):
            context.check()
            return self.contribution(msgspec.structs.replace(launch, command=command), sandbox, context.cancelled)

    def _fetch(self, launch: LaunchContainer, sandbox: Sandbox, cancelled: threading.Event) -> None:
        owner = sandbox.owner
        uris = launch.command.uris
        rights = (owner.user_id, owner.group_id, owner.reader()) if owner else None
        if (reader := host_identity(launch)) is not None:
            rights = (reader.user_id, reader.group_id, reader)
        with contextlib.ExitStack() as stack:
            outlet = functools.cache(lambda: stack.enter_context(self._isolation.outlet(launch)))
            sources = self._sources.of(launch)._replace(is_of_a_team=launch.is_of_a_team, outlet=outlet)
            if has_own_directory(launch):  # its inputs are noted once they are in their places
                sources = sources._replace(note_inputs=lambda *_: None)
                remove_earlier_copy(sandbox.path)
            fetch(uris, sandbox.path, cancelled, rights, launch.resources.disk_bytes(), sources, launch.principal)

    def program(self, launch: LaunchContainer, sandbox: Sandbox, added: Contribution) -> Program:
        """Build the record that the launcher starts. Raises IsolatorError."""
        command = launch.command
        extra = {}
        if launch.executor and self._executor_environment is not None:
            extra = self._executor_environment(launch.container_id)
        try:
            argv = list(added.argv) or argv_of(command)
            env = environment_of(launch, added.sandbox or sandbox.path, {**extra, **added.env}, added.defaults)
            user = _user_on_host(command)
            own_limits = limits_of(command.rlimits)
            shell = shell_of(launch)
        except CommandError as error:
            raise IsolatorError("spawn", str(error)) from None

        # An isolator that confines the command also chooses its working directory.
        chdir = added.chdir
        if not (chdir or added.confine):
            chdir = directory_of(command, sandbox.path)

        confine = dict(added.confine)
        if sandbox.owner is not None and sandbox.home_state is HomeState.MISSING:
            confine["warning"] = "; ".join(filter(None, (confine.get("warning"), _explain_missing(sandbox.owner))))
        if shell and (locales := missing_locales({**passed_on(launch), **command.env})):
            confine["warning"] = "; ".join(filter(None, (confine.get("warning"), _explain_locales(locales))))
        if confine.get("warning"):
            with contextlib.suppress(OSError):  # the launcher then writes the warning to standard error
                add_warning(sandbox.path, confine["warning"])
                del confine["warning"]

        stop_signal = 0
        if command.stop_signal is not None:
            stop_signal = _stop_signal_number(command.stop_signal, of_image=confine.pop("stop_signal", 0))

        output_files = []
        if command.terminal:
            confine["terminal"] = True
            env.setdefault("TERM", "xterm")
        elif command.output_files:
            output_files = list(msgspec.to_builtins(command.output_files))

        limits = (raised_limits(shell) if shell else {}) | dict(added.limits)
        if own_limits and confine:
            # Apply the command's limits last, so that they do not affect namespace and mount setup.
            confine["rlimits"] = own_limits
        else:
            limits |= own_limits

        # A command gets pipes, because `>/dev/stderr` would empty a file. An executor has files, as under Mesos.
        needs_relay = not (launch.executor or confine.get("output_pipes"))
        output_capacity_bytes = capacity_bytes(command.output) or (UNLIMITED_BYTES if needs_relay else 0)

        return Program(
            argv=argv,
            env=env,
            cwd=sandbox.path,
            chdir=chdir,
            output_files=output_files,
            output_capacity_bytes=0 if command.terminal else output_capacity_bytes,
            input=command.input,
            user=user,
            limits=limits,
            umask=umask_of(command),
            cgroup=added.cgroup,
            confine=confine,
            team=launch.team if launch.private else "",
            stop_signal=stop_signal,
        )


def _explain_missing(owner: Owner) -> str:
    return (
        f"the home directory {owner.home} is missing on this host; an operator can mount or create it, or let the "
        f"agent provide one: usermod --home {NO_HOME} {owner.name}"
    )


def _explain_locales(variables: dict[str, str]) -> str:
    return (
        f"{os.uname().nodename} lacks your locale {min(variables.values())!r:.40}, so the task has {DEFAULT_LOCALE}, "
        f"which sorts and formats differently; install it there, or set LC_ALL={DEFAULT_LOCALE}"
    )


def _user_on_host(command: Command) -> str:
    """Return the user as whom the launcher starts the command. Empty for the agent's own user, and for a container,
    whose user is in `confine`. Raises CommandError.
    """
    if command.container is None and owner_of(command.user) is not None:
        return command.user
    return ""


def _stop_signal_number(name: str, of_image: int) -> int:
    if name:
        return int(signal.Signals[f"SIG{name}"])
    return of_image or int(signal.SIGTERM)
