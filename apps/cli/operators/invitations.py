"""The commands `invite` and `join`."""

import asyncio
import os
import socket
import subprocess
import sys
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import msgspec
from typer import Argument, Option
lazy import tomli_w

from mesos_actor.apps.cli import contexts
from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.operators import serve
from mesos_actor.apps.cli.operators.keys import warn_of_credentials
from mesos_actor.apps.cli.options import CLUSTER, SecureConnection, Subcommands, Timeout, number_option, seconds_option
from mesos_actor.apps.cli.output import fail, note
from mesos_actor.apps.daemon.addresses import outward_address
from mesos_actor.apps.daemon.config import AGENT_KEYS, load_config
from mesos_actor.apps.daemon.start_config import StartConfig
from mesos_actor.apps.terminal.signatures import keyword, parameters_of, set_parameters
from mesos_actor.features.job_client.shell.orphans import find_orphans
from mesos_actor.features.teams.shell.teams import give_team
from mesos_actor.protocol.errors import InvalidInput, Unanswered
from mesos_actor.protocol.keys import MAX_USES, UNKNOWN_INVITATION, invitation_error
from mesos_actor.protocol.messages.access import Invite, Join, PublishedKeys
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.validation.network import is_loopback
from mesos_actor.runtime import credentials
from mesos_actor.runtime.client import Client, new_id
from mesos_actor.runtime.config_values import host_and_port, master_addresses, name_of
from mesos_actor.runtime.user_text import read_text
from mesos_actor.runtime.work_directory import check_use
from mesos_actor.transport.invitations import Joining, Token
lazy from mesos_actor.apps.daemon.agent_assembly import isolation_of
lazy from mesos_actor.apps.daemon.check import check
lazy from mesos_actor.apps.daemon.ephemeral import find_end_us, own_work_dir, run_agent
lazy from mesos_actor.apps.daemon.start_config import Lifetime, ProcessRole

Uses = Annotated[int, number_option("How many hosts may join with the invitation.", 1, MAX_USES)]
Expires = Annotated[float, seconds_option("How long the invitation is valid.", 1)]
KeyExpires = Annotated[float | None, seconds_option("How long the key lasts. Default: until it is revoked.", 1)]
Ephemeral = Annotated[
    bool,
    Option(
        "--ephemeral", help="This host is temporary, such as a spot instance: it takes no volumes, and drains itself."
    ),
]
EndsIn = Annotated[float | None, seconds_option("With --ephemeral: finish leaving the cluster within this time.", 1)]
IdleExit = Annotated[float | None, seconds_option("With --ephemeral: leave after this long without a task.", 1)]

UNIT = "mesos-actor-agent.service"
"""The name of the agent's systemd unit."""
UNIT_FILES = (Path("/etc/systemd/system", UNIT), Path("/lib/systemd/system", UNIT))
"""The paths at which the agent's systemd unit may be installed."""
UNIT_CONFIG = Path("/etc/mesos-actor/agent.toml")
"""The configuration file of the agent's systemd unit."""
CGROUP_MOUNT = "/sys/fs/cgroup"
"""The mount point of the cgroup file system."""
TASKS_CGROUP = f"{CGROUP_MOUNT}/system.slice/mesos-actor-tasks.service"
"""The cgroup for the tasks of an agent that systemd runs."""
AGENT_OPTIONS = "work-dir port bind advertise hostname resources attributes isolation cgroup-root disk-image config"
"""The options of `start` that `join` passes on. The others can be in the file of --config, or in variables."""


def agent(uses: Uses = 1, expires: Expires = "1h", cluster: SecureConnection = CLUSTER) -> None:  # type: ignore[assignment]
    """Print the command that makes a host an agent of this cluster."""
    _invite("", uses, expires, cluster)


def user(
    name: Annotated[str, Argument(metavar="NAME", help="The user's name in the cluster.")],
    team: Annotated[
        str | None,
        Option(metavar="NAME", help="The user's team, which is created if it is new. Default: a team of her own."),
    ] = None,
    users: Annotated[
        str,
        Option(metavar="USER,…", help="The Unix users of a new team, in place of its own. :agent: each agent's user."),
    ] = "",
    force: Annotated[
        bool, Option("--force", help="Create the first team although others' jobs lose their role.")
    ] = False,
    uses: Uses = 1,
    expires: Expires = "1d",  # type: ignore[assignment]
    key_expires: KeyExpires = None,
    cluster: SecureConnection = CLUSTER,
) -> None:
    """Print the command that gives a user a key for this cluster.

    The user's tasks run as the team's Unix user, `mesos-team-TEAM`, which needs no account on the hosts. Only agents
    that root runs can start them.
    """
    if not name:
        fail("NAME is empty; give the user's name")
    # A refused invitation must leave no team behind.
    if problem := invitation_error(name, uses, round(expires * 1_000), round((key_expires or 0) * 1_000)):
        raise InvalidInput(problem)

    give_team(cluster, name, team, tuple(users.replace(",", " ").split()), find_orphans, force=force)
    _invite(name, uses, expires, cluster, key_expires or 0)


def _invite(name: str, uses: int, valid_s: float, cluster: SecureConnection, key_valid_s: float = 0) -> None:
    async def ask(client: Client) -> Token:
        assert client.keys is not None
        known = [name_of(master) for master in client.masters]
        # Behind NAT, a master does not know the address at which it is reached, so the operator's comes first.
        masters = _for_others(known) or _for_others([name_of(await client.leader())]) or known
        token = Token.new(name, client.keys, masters)
        public = token.keys.public.decode()
        await client.request(Invite(new_id(), public, name, uses, round(valid_s * 1_000), round(key_valid_s * 1_000)))
        return token

    token = cluster.call(ask)
    if name and all(row["source"] == "invitation" for row in cluster.query("keys", {"name": name, "kind": "user"})):
        warn_of_credentials(cluster, name)

    where = f"Send this to {name}" if name else "Run this on the new host"
    if not _for_others(token.masters.split(",")):
        where = "This cluster listens on loopback, so this works only on this host"
        if "," not in token.masters:  # several masters know each other by their addresses, which must stay
            note(_how_to_open())
    times = "once" if uses == 1 else f"{uses} times"
    print(
        f"{where}. Keep the token secret: whoever has it can join {times} until it expires.",
        file=sys.stderr,
        flush=True,
    )
    print(command("join", token))


def _how_to_open() -> str:
    address = outward_address().strip("[]") or "ADDRESS"
    return (
        "To open this cluster to other hosts, with its jobs: press Ctrl-C where it runs, "
        f"repeat your command as `{command('start', '--advertise', address)} …`, and invite again."
    )


def _for_others(masters: list[str]) -> list[str]:
    return [master for master in masters if master and not is_loopback(host_and_port("masters", master)[0])]


invite = Subcommands("Print a command with which an agent or a user joins this cluster.", agent, user)


def join(
    token: Annotated[str, Argument(metavar="TOKEN")],
    context: Annotated[str, Option(metavar="NAME", help="The name of the new context. Default: USER@MASTER.")] = "",
    no_start: Annotated[bool, Option("--no-start", help="Only join; start the agent later with `start`.")] = False,
    timeout_s: Timeout = 10.0,
    **options: Any,
) -> None:
    """Join a cluster with the token that `invite` printed: make a key, register it, and store the masters' addresses.

    A user gets a context, which becomes the current one. An agent is started: as a service if root runs this and the
    systemd unit is installed, otherwise in the foreground. Its host is checked first, as by `start --check`. If
    anything fails, the same command can be run again.
    """
    parsed = Token.parse(token)
    masters = options.pop("masters") or os.environ.get("MESOS_ACTOR_MASTERS") or parsed.masters
    given = {name: value for name, value in options.items() if value is not None and value is not False}
    if not parsed.user:
        if context:
            fail("--context is for users, and this token invites an agent; leave it out")
        if given.pop("ephemeral", False):
            _join_as_ephemeral(parsed, masters, given, timeout_s, no_start)
        else:
            _join_as_agent(parsed, masters, given, timeout_s, no_start)
    elif extra := [name for name in given if name != "key_dir"]:
        fail(f"--{extra[0].replace('_', '-')} is for agents, and this token invites a user; leave it out")
    elif no_start:
        fail("--no-start is for agents, and this token invites a user; leave it out")
    elif context and given:
        fail("--context and --key-dir both say where the key goes; give one of them")
    else:
        _join_as_user(parsed, masters, given.get("key_dir"), context, timeout_s)


set_parameters(
    join,
    [
        *parameters_of(join),
        keyword("ephemeral", Ephemeral, default=False),
        keyword("ends_in", EndsIn, None),
        keyword("idle_exit", IdleExit, None),
        serve.parameter("masters", "HOST:PORT[,…]", "Where this host reaches the masters, if not as in the token."),
        serve.parameter("key-dir", "DIR", "Keep the key here, not in a context or in the agent's work directory."),
        *(serve.parameter(option, *serve.START_OPTIONS[option]) for option in AGENT_OPTIONS.split()),
    ],
)


def _join_as_user(token: Token, masters: str, key_dir: str | None, context: str, timeout_s: float) -> None:
    if not context and (key_dir := key_dir or os.environ.get("MESOS_ACTOR_KEY_DIR")):
        _redeem(token, masters, Path(key_dir).expanduser(), timeout_s)
        print(f"joined as {token.user}; the key and the masters' addresses are in {key_dir}")
        return
    host, port = host_and_port("masters", token.masters.split(",")[0])
    master = host if port == 5050 else f"{host}:{port}"
    context = context or f"{token.user}@{master}"
    if context == credentials.LOCAL_CONTEXT:
        fail(f"{context} is the context of this host's own cluster; choose another name")
    _redeem(token, masters, credentials.context_dir(context), timeout_s)
    print(f"joined as {token.user}; try: mesos-actor run -- echo hello")
    contexts.use(context)


def _join_as_agent(token: Token, masters: str, given: dict[str, Any], timeout_s: float, no_start: bool) -> None:
    if times := sorted(given.keys() & {"ends_in", "idle_exit"}):
        fail(f"--{times[0].replace('_', '-')} is for hosts that go away; add --ephemeral")

    is_service = not no_start and "config" not in given and _has_unit()
    has_file = is_service and UNIT_CONFIG.exists()
    config = load_config({**given, "as": "agent"}, file=UNIT_CONFIG if has_file else None)
    if is_service:  # it does not get our variables
        given |= {name: str(getattr(config, name)) for name in ("work_dir", "key_dir") if name in config.sources}
    if has_file and (other := _not_in_unit_config(given)):
        fail(f"the service takes its settings from {UNIT_CONFIG}; write {other[0]} there instead")
    if no_start and (unused := sorted(given.keys() - {"work_dir", "key_dir", "config"})):
        fail(f"--{unused[0].replace('_', '-')} does nothing with --no-start; give it to `mesos-actor start`")
    check_use(config.work_dir, "agent")
    _check_host(config, is_service=is_service, is_started_later=no_start and "config" not in given)
    _redeem(token, masters, directory := config.key_dir or config.work_dir / AGENT_KEYS, timeout_s)
    print(f"joined as an agent; the key and the masters' addresses are in {directory}")
    if is_service:
        _start_service(None if has_file else given)
    elif not no_start:
        serve.start(**given, role_as="agent", check=False, ready_file=None)


def _join_as_ephemeral(token: Token, masters: str, given: dict[str, Any], timeout_s: float, no_start: bool) -> None:
    if no_start or "key_dir" in given:
        fail("an ephemeral agent starts at once, and its key ends with it; leave out --no-start and --key-dir")

    ends_us = find_end_us(given.pop("ends_in", None), os.environ)
    lifetime = Lifetime(ends_us, round(given.pop("idle_exit", 0) * 1_000))
    options = {**given, "role_as": "agent", "masters": masters}
    config = load_config(options)
    isolation_of(config, has_master=False)

    with own_work_dir(config) as work_dir:
        _check_host(msgspec.structs.replace(config, work_dir=work_dir))
        _redeem(token, masters, work_dir / AGENT_KEYS, timeout_s)
        print(f"joined as an ephemeral agent, which works in {work_dir}", flush=True)
        status = run_agent(options | {"work_dir": str(work_dir), "key_dir": str(work_dir / AGENT_KEYS)}, lifetime)
    sys.exit(status)


def _check_host(config: StartConfig, *, is_service: bool = False, is_started_later: bool = False) -> None:
    """Exit if an agent with these settings could not work here, while the invitation is still unspent."""
    without = ["keys", "masters", "settings"]  # the invitation brings the first two
    if is_started_later:  # `start` may be given other options
        without += ["isolation", "disk_image", "gpus"]
    elif is_service:
        # systemd makes the service's cgroup at its start. Until then, the root shows what the kernel offers.
        config = msgspec.structs.replace(config, cgroup_root=CGROUP_MOUNT)

    findings = check(config, ProcessRole("agent", config.port or 0), without)
    for finding in findings:
        # The agent itself says at its start, and more briefly, that it has no cgroups.
        if finding.result == "warning" and finding.subject != "isolation":
            note(f"mesos-actor: {finding.subject}: {finding.text}")

    errors = [finding for finding in findings if finding.result == "error"]
    for finding in errors:
        note(f"mesos-actor: {finding.subject}: {finding.text}")
    if errors:
        subjects = ", ".join(finding.subject for finding in errors)
        text = f"an agent cannot work here, so the invitation is not spent; correct {subjects}, and run this again"
        fail(text, Exit.WRONG_USE)


def _has_unit() -> bool:
    return os.geteuid() == 0 and Path("/run/systemd/system").is_dir() and any(map(Path.exists, UNIT_FILES))


def _not_in_unit_config(given: dict[str, Any]) -> list[str]:
    settings = tomllib.loads(read_text(UNIT_CONFIG))
    return [name for name, value in given.items() if settings.get(name) != value]


def _start_service(settings: dict[str, Any] | None) -> None:
    """Enable and start the unit, after writing its file unless `settings` is None."""
    if settings is not None:
        cgroup = {} if settings.get("isolation") == "process" else {"cgroup_root": TASKS_CGROUP}
        UNIT_CONFIG.parent.mkdir(exist_ok=True)
        UNIT_CONFIG.write_text(tomli_w.dumps(cgroup | settings))
    for verb in ("enable", "restart"):
        if subprocess.run(["systemctl", "--quiet", verb, UNIT], check=False).returncode:
            fail(f"{UNIT} does not start; see `journalctl -u {UNIT}`, and correct {UNIT_CONFIG}")
    print(f"{UNIT} runs, now and after every boot; its settings are in {UNIT_CONFIG}")


class _Invited(Client):
    """A client with an invitation's key."""

    trouble = ""

    def _on_report(self, event: str, fields: Mapping[str, object]) -> None:
        if event == "refused.by-peer":
            self.trouble = UNKNOWN_INVITATION
        elif event == "handshakes_failed" and not self.trouble:
            where = str(fields["node"]).removeprefix("tcp://")
            self.trouble = (
                f"{where} is no master of the token's cluster; correct --masters, or ask for a new invitation"
            )

    async def join(self, public: str) -> bytes:
        """Send Join, and return the answer's data. Raises InvalidInput if it is refused, Unanswered."""
        try:
            return (await self.request(Join(new_id(), public, socket.gethostname()))).data
        except Unanswered:
            if leader := self._silent_leader():
                raise Unanswered(f"{name_of(leader)} leads, but is slow or cut off from here; run this again") from None
            if self._referrals:
                raise Unanswered("the masters have no leader; run this again once a majority of them is up") from None
            where = ", ".join(map(name_of, self.masters))
            silent = f"no master answers at {where}; check the network and run this again, or name one with --masters"
            raise Unanswered(self.trouble or silent) from None


def _redeem(token: Token, masters: str, directory: Path, timeout_s: float) -> None:
    """Register a key and fill `directory`. Nothing is written before the cluster has said that the token is valid."""
    joining = Joining(token, directory)
    addresses = master_addresses(masters)

    async def ask() -> bytes:
        client = _Invited(addresses, token.keys, timeout_s)
        async with client:
            if not (public := joining.earlier_key()):
                await client.join("")
                public = joining.new_key()
            return await client.join(public)

    try:
        published = msgspec.msgpack.decode(asyncio.run(ask()), type=PublishedKeys)
    except InvalidInput:
        joining.abandon()
        raise
    credentials.store_masters(directory, addresses)
    joining.complete(published)
