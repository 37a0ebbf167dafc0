"""The commands `start`, `stop` and `init`."""

import json
import os
import sys
from inspect import Parameter
from pathlib import Path
from typing import Annotated, Any, NoReturn

from typer import BadParameter, Option

from mesos_actor.apps.cli.options import Masters, seconds_option
from mesos_actor.apps.cli.output import fail
from mesos_actor.apps.terminal.signatures import keyword, set_parameters
from mesos_actor.runtime.progress import activity
lazy from mesos_actor.actors.master_parts.problems.problem import counted, named
lazy from mesos_actor.apps.cli.operators.keys import register_secret
lazy from mesos_actor.apps.cli.views.start_check import print_check
lazy from mesos_actor.apps.daemon.config import load_config
lazy from mesos_actor.apps.daemon.greeting import OPENED_FILE
lazy from mesos_actor.apps.daemon.start_config import KINDS, own_hosts, own_master, role_of
lazy from mesos_actor.apps.daemon.startup import run
lazy from mesos_actor.apps.daemon.stopping import end_daemon, end_tasks
lazy from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.runtime.system.zygote import show_as
lazy from mesos_actor.runtime.work_directory import STORE_FILE, check_owner, daemon_in
lazy from mesos_actor.transport.security import create_client_key, create_cluster_key, user_key_dir

SWITCH = "switch"
"""The marker in START_OPTIONS for an option without a value."""
NUMBER = "number"
"""The marker in START_OPTIONS for an option that takes an integer."""
START_OPTIONS = {
    "masters": ("HOST:PORT[,…]", "The cluster's masters. Default: a cluster of this host alone."),
    "as": (
        "master|agent|both",
        "What to run on this host. Default: a master if this host's address is in --masters, else an agent.",
    ),
    "port": (NUMBER, "The port to listen on; 0: any free port."),
    "bind": ("HOST", "The local address to listen on."),
    "advertise": ("HOST", "The address by which other hosts reach this host. It opens a one-host cluster to them."),
    "http": ("on|off", "Serve the HTTP APIs of Apache Mesos. Default: off."),
    "agent-http-port": ("PORT", "An agent's HTTP port. Default: 5051, or any free one with --port 0."),
    "hostname": ("", "The name people know this host by."),
    "http-tls": (
        "on|optional|off",
        "TLS, with tls.crt and tls.key of --key-dir. optional: plain HTTP too. Default: on, except on loopback.",
    ),
    "http-trust": (
        "NAME=NETWORK[,…]",
        "HTTP clients that connect from NETWORK without credentials are the user NAME. Every program there can then "
        "run tasks.",
    ),
    "page-url": (
        "URL",
        (
            "On a master: where browsers reach the web page, for example behind a proxy. `page --link` prints this "
            "address."
        ),
    ),
    "announce": (
        "zk://HOSTS/PATH",
        "Announce this master in ZooKeeper, for clients of Apache Mesos. For zk://USER:PASSWORD@HOSTS/PATH, give "
        "file:///PATH of a file with the URL.",
    ),
    "mail-program": (
        "FILE",
        "On a master: the program that sends mail for --notify and sbatch, as FILE -s SUBJECT ADDRESSES.",
    ),
    "otlp-endpoint": ("URL", "On a master: export a trace of each task to this OTLP/HTTP receiver."),
    "work-dir": ("DIR", "Where state and sandboxes are kept."),
    "resources": ("", "What the agent offers: 'cpus:4;mem:8GiB'. The rest is detected."),
    "attributes": ("", "Facts about the host: 'rack:r1;os:debian'. region and zone are its fault domain."),
    "isolation": (
        "cgroups|process",
        "How tasks are isolated. cgroups: limits are enforced; process: limits are not enforced. Default: cgroups; "
        "if the host cannot use them, the agent says what is missing.",
    ),
    "cgroup-root": ("DIR", "The cgroup delegated to this agent. Default: the cgroup that the agent is started in."),
    "volume-roots": ("DIR[,…]", "The host's directories whose contents containers may mount as volumes."),
    "docker-volumes": ("PRINCIPAL=VOLUME[,…]", "Let a user's tasks mount a named Docker volume."),
    "registry-auth": ("FILE", "Docker's config.json with logins for image registries. Every task may use them."),
    "registry-ca": ("FILE", "Further certificates to trust for image registries, as PEM."),
    "registry-mirrors": ("REGISTRY=MIRROR[,…]", "Mirrors to ask first for images: docker.io=mirror.lan:5000."),
    "insecure-registries": ("HOST:PORT[,…]", "Image registries that may answer in plain HTTP."),
    "allowed-devices": ("PATH[,…]", "Devices that every task may use, such as /dev/fuse or /dev/infiniband."),
    "visible-gpus": ("GPU[,…]", "The GPUs that tasks may get, by index, UUID or PCI address. Others are left out."),
    "health-check": ("FILE", "A program that checks this host regularly. While it fails, no task starts here."),
    "confine-all": (SWITCH, "Also confine commands that ask for no container."),
    "trust-clients": (SWITCH, "Without an access table, let clients' tasks read the keys."),
    "container-subnet": (
        "NETWORK",
        "The subnet for containers with the network bridge. Default: 172.30.0.0/16. Each agent of a host needs its "
        "own subnet.",
    ),
    "disk-image": (
        "SIZE",
        "Let the kernel enforce disk limits: keep a new agent's directory in a file system image of this size, such "
        "as 200GiB. Needs root.",
    ),
    "containerizers": ("NAME[,…]", "More kinds of containers, by their entry points' names."),
    "config": ("FILE.toml", "Read settings from this file."),
    "key-dir": ("DIR", "The cluster's keys (mesos-actor init)."),
    "initialize": (
        SWITCH,
        "Create this master's registry. Give this option once, at the first start of each master of a new cluster.",
    ),
    "replace": (
        SWITCH,
        "Replace this master's lost disk: rejoin under the same name with an empty work directory, while all other "
        "masters run. With --as agent: set the agent's lost or damaged records aside, end its tasks, and start as a "
        "new agent.",
    ),
    "join": (SWITCH, "The first start of a further master of a running cluster. Then: mesos-actor masters add."),
    "moved": (
        SWITCH,
        "Keep the identity of a work directory that was moved here from another machine or disk, and is no longer "
        "used there. Otherwise a copied agent starts as a new agent, and a copied master is refused.",
    ),
    "insecure": (SWITCH, "No encryption and no authentication at all."),
    "log-json": (SWITCH, "Write the log as one JSON object per line."),
    "log-level": (
        "debug|info|warning|error",
        "Write log lines from this level on. Default: info; a terminal gets only a few plain sentences.",
    ),
    "ready-file": (
        "FILE",
        "Write this process's address to this file, as JSON, once the process has joined the cluster.",
    ),
    "check": (SWITCH, "Start nothing: print the settings, and check keys, port, directory and isolation."),
}
"""Option of `start` -> (the name of its value in the help, SWITCH or NUMBER; its help). daemon/config.py reads them."""


def parameter(option: str, value: str, text: str) -> Parameter:
    """Return an entry of START_OPTIONS as a parameter."""
    kind = {SWITCH: bool, NUMBER: int | None}.get(value, str | None)
    how = Option(f"--{option}", metavar=None if value in (SWITCH, NUMBER, "") else value, help=text)
    name = "role_as" if option == "as" else option.replace("-", "_")
    return keyword(name, Annotated[kind, how], False if kind is bool else None)


def start(**options: Any) -> None:
    """Start a master, an agent, or both on this host, in the foreground.

    Every option can also be given as MESOS_ACTOR_… in the environment, or in the file that --config names.

    \b
    Examples:
      mesos-actor start
      mesos-actor start --advertise 10.0.0.1        other hosts can join; see: mesos-actor invite agent
      mesos-actor start --masters 10.0.0.1,10.0.0.2,10.0.0.3 --initialize
      mesos-actor start --masters 10.0.0.1,10.0.0.2,10.0.0.3 --resources 'cpus:8;mem:16GiB' --attributes rack:r1
    """
    check = options.pop("check")
    ready_file = options.pop("ready_file")
    given = {name: value for name, value in options.items() if value is not None and value is not False}
    checked = load_config(dict(given))
    own = own_hosts(checked.masters)
    part = role_of(checked, own)
    if part.role != "agent":
        own_master(checked, part, own)
    if check:
        print_check(checked, part)
        return
    if pid := daemon_in(directory := checked.directory(part.role)):
        fail(
            f"{KINDS[part.role]} runs already: {directory} is in use by process {pid}; use that process, give the new "
            f"process another --work-dir and --port, or end the running process with: {checked.stop_command()}"
        )
    if ready_file is not None:
        given["ready_file"] = str(Path(ready_file).absolute())
        Path(ready_file).unlink(missing_ok=True)
    _become_daemon(given)


def _become_daemon(options: dict[str, Any]) -> NoReturn:
    """Run the daemon in this process, which has many of its imports already. `stop` knows it by its command line."""
    sys.stdout.flush()
    sys.stderr.flush()
    command = [sys.executable, "-m", "mesos_actor.apps.daemon", json.dumps(options)]
    try:
        show_as(command)
    except OSError:
        os.execv(sys.executable, command)
    sys.exit(run(options))


set_parameters(start, [parameter(option, *how) for option, how in START_OPTIONS.items()])


def stop(
    work_dir: Annotated[str | None, Option(metavar="DIR", help="The work directory that start was given.")] = None,
    config: Annotated[str | None, Option(metavar="FILE.toml", help="The file that start was given.")] = None,
    role_as: Annotated[
        str | None,
        Option(
            "--as",
            metavar="master|agent",
            help="End only the master or only the agent, if both use the work directory.",
        ),
    ] = None,
) -> None:
    """End this host's cluster, master or agent with all its tasks, including tasks that have outlived `start`.

    Tasks get their stop signal, and SIGKILL after their grace period. That costs their jobs no retry, and other hosts
    take the work over at once. Nothing is deleted: at the next `start`, services, cron jobs and unfinished batches go
    on. To have a service's instances replaced before they stop, use `drain` first.
    """
    if role_as not in (None, "master", "agent"):
        raise BadParameter(f"--as: {role_as!r} is neither master nor agent")

    settings = load_config({"work_dir": work_dir, "config": config})
    has_ended = False
    for role in (role_as,) if role_as else ("both", "agent", "master"):
        directory = settings.directory(role)
        try:
            if not directory.exists():
                continue
            check_owner(directory)  # whoever can write there chooses the processes that get a signal
            is_open = role == "both" and (directory / OPENED_FILE).exists()
            kind = "a cluster's first host" if is_open else KINDS[role]
            with activity(f"waiting for {kind} and its tasks to end"):
                pid, ended = end_daemon(directory)
                if pid:
                    print(f"stopped {kind} (process {pid})", flush=True)
                if (directory / STORE_FILE).exists():
                    ended = sorted({*ended, *end_tasks(directory)})
                if ended:
                    print(f"ended {counted(len(ended), 'task')}: {named(ended)}")
        except OSError as error:
            fail(f"{directory}: {error.strerror}; run this as the user who ran start")
        if pid or ended:
            has_ended = True
            print(AFTER_STOP[role])
            if is_open:
                print("tasks on other hosts keep running; to end those too, run mesos-actor stop on each host")
    if not has_ended:
        print(f"nothing runs in {settings.work_dir}; if start was given a --work-dir or --config, give the same here")


AFTER_STOP = {
    "both": "at the next start, its services, cron jobs and unfinished batches go on",
    "agent": "other hosts keep running, and take over its jobs",
    "master": "other hosts keep running; new tasks start only while a majority of the masters runs",
}
"""The line that `stop` prints at its end, for each role of the stopped process."""


def init(
    key_dir: Annotated[
        str | None,
        Option(metavar="DIR", envvar="MESOS_ACTOR_KEY_DIR", help="Where to put the key."),
    ] = None,
    client: Annotated[
        bool, Option("--client", help="Make a key for a user who must not hold the cluster key.")
    ] = False,
    http: Annotated[str | None, Option(metavar="NAME", help="Make and print the HTTP secret of the user NAME.")] = None,
    sasl: Annotated[
        str | None, Option(metavar="NAME", help="Make and print NAME's secret for Mesos' native driver.")
    ] = None,
    expires: Annotated[float | None, seconds_option("With --http or --sasl: how long the secret lasts.", 1)] = None,
    masters: Masters = "",
) -> None:
    """Make the key of a new cluster; copy the directory to every master. To use a cluster that exists, see `join`.

    With --client, make a key for one user instead: put the printed line into authorized/NAME.pub on the masters, and
    the cluster's cluster.pub beside client.key. Put that user into a team first, with `team add` or the teams file.

    With --http, make a secret for a program's HTTP requests instead. The running cluster registers it in place of
    NAME's previous secret, and `keys revoke` ends it. The name `cluster` has an operator's rights. People use `page
    --link`.

    With --sasl, make a secret for Mesos' native scheduler driver. The masters also need the secret itself: run this on
    one master, and copy authorized/NAME.sasl to the others.
    """
    if (principal := sasl if http is None else http) is not None:
        if client or None not in (http, sasl):
            raise BadParameter("give either --http or --client or --sasl")
        print(
            register_secret(Connection(masters, key_dir), principal, "sasl" if http is None else "http", expires or 0)
        )
        return
    if expires is not None or masters not in ("", os.environ.get("MESOS_ACTOR_MASTERS")):
        raise BadParameter("--expires and --masters are for --http and --sasl; leave them out")

    directory = Path(key_dir).expanduser() if key_dir else user_key_dir()
    if client:
        print(create_client_key(directory))
        return
    create_cluster_key(directory)
    print(f"a new cluster key is in {directory}; copy the directory to every master, readable by you alone")
