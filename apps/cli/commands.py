"""The table of all commands. A command's module is imported only when it is called."""

import importlib
from typing import NamedTuple

from mesos_actor.apps.cli.options import Subcommands
from mesos_actor.apps.terminal.signatures import Command


class CommandEntry(NamedTuple):
    """A command: the dotted name of its function or `Subcommands` in this package, and a summary for 80 columns."""

    target: str
    summary: str
    options_first: bool = False
    """Whether all words from its first argument on are arguments."""


SECTIONS = {
    "Jobs": {
        "run": CommandEntry(
            "submission.run.run_command",
            "Run a command in the foreground, with its input and output.",
            options_first=True,
        ),
        "submit": CommandEntry("submission.submit.submit", "Start a batch in the background, and print its number."),
        "apply": CommandEntry("submission.apply.apply", "Apply the file of a service, batch, cron job, pool or teams."),
        "jobs": CommandEntry("show.jobs", "List the jobs, with their states and progress."),
        "show": CommandEntry("show.show", "Show a job's or a task's failures, addresses and use."),
        "why": CommandEntry("show.why", "Explain the state of a task, a job or a host."),
        "wait": CommandEntry("wait.wait", "Wait until jobs have ended."),
        "cancel": CommandEntry("work.cancel", "End jobs, with their tasks."),
        "service": CommandEntry("services.service", "Keep instances running, and update them one by one."),
        "cron": CommandEntry("cron.cron", "Run a batch on a schedule."),
        "actors": CommandEntry("actors.actors", "List and stop the actors that Python programs have spawned."),
        "slurm": CommandEntry("submission.slurm.slurm", "Install sbatch, srun, squeue and Slurm's other commands."),
        "history": CommandEntry("history.history", "List past tasks and jobs, and usage by day."),
        "hold": CommandEntry("work.hold", "Let a batch start no more tasks."),
        "release": CommandEntry("work.release", "Let a held batch go on."),
        "update": CommandEntry("work.update", "Change a batch's time limit, order, max_running or start."),
        "requeue": CommandEntry("work.requeue", "Stop a batch's running tasks, and run them again."),
    },
    "Tasks": {
        "logs": CommandEntry("logs.logs", "Print the output of a job or a task."),
        "files": CommandEntry("files.files", "List, read and copy the files in a task's sandbox."),
        "exec": CommandEntry("exec_client.exec_command", "Run a command inside a running task's container."),
        "tasks": CommandEntry("show.tasks", "List running and recently ended tasks."),
        "top": CommandEntry("show.top", "Show the CPU and memory usage of running tasks, live."),
        "trace": CommandEntry("history.trace", "Show how long each step of a task took."),
        "kill": CommandEntry("work.kill", "End one task."),
        "signal": CommandEntry("exec_client.signal_command", "Send a signal to a task, or to all tasks of a job."),
        "attach": CommandEntry("exec_client.attach_command", "Connect to a running task's input and output."),
        "forward": CommandEntry(
            "exec_client.forward_command", "Bring a job's port, such as a notebook's, to this machine."
        ),
        "ssh-config": CommandEntry(
            "exec_client.ssh_config_command", "Print the lines with which `ssh JOB.mesos` works."
        ),
        "ssh-proxy": CommandEntry(
            "exec_client.ssh_proxy_command", "Connect ssh to a job; used by the lines of ssh-config."
        ),
    },
    "Set-up": {
        "start": CommandEntry("operators.serve.start", "Start a master, an agent, or a one-host cluster."),
        "stop": CommandEntry("operators.serve.stop", "End this host's cluster, master or agent with its tasks."),
        "init": CommandEntry("operators.serve.init", "Create the key of a cluster or of a user."),
        "invite": CommandEntry(
            "operators.invitations.invite", "Print the command with which an agent or a user joins."
        ),
        "join": CommandEntry("operators.invitations.join", "Join a cluster as a user or an agent, with an invitation."),
        "finish-upgrade": CommandEntry("operators.masters.finish_upgrade", "End the way back to the previous release."),
        "context": CommandEntry("contexts.context", "List the clusters that you have joined, and choose one."),
        "completion": CommandEntry("completion.completion", "Print the completion script for your shell."),
        "version": CommandEntry("guidance.about.print_version", "Print the version."),
        "help": CommandEntry("guidance.about.show_help", "List the commands, or explain one."),
    },
    "Cluster": {
        "status": CommandEntry("views.status_view.status", "Show the cluster's problems, its leader and its usage."),
        "page": CommandEntry("page.page", "Serve the web page here, or print a link to it."),
        "events": CommandEntry("events.events", "List changes of masters, hosts and jobs, and failures."),
        "audit": CommandEntry("operators.access.audit", "List who sent which request."),
        "masters": CommandEntry("operators.masters.masters", "List, add or remove masters, or transfer leadership."),
        "keys": CommandEntry("operators.keys.keys", "List and revoke keys, and rotate the cluster key."),
        "reload": CommandEntry("operators.reload.reload", "Make masters and agents read their configuration again."),
        "registry": CommandEntry("operators.registry.registry", "Show, back up and restore the masters' state."),
        "dns": CommandEntry("discovery.dns", "Serve the endpoints of services by DNS."),
        "endpoints": CommandEntry("discovery.endpoints", "List the addresses of a service's ready instances."),
    },
    "Hosts": {
        "hosts": CommandEntry("show.agents", "List the hosts, with their used and total resources."),
        "agents": CommandEntry("show.agents", "List the hosts; Mesos calls them agents."),
        "cordon": CommandEntry("operators.hosts.cordon", "Start no new tasks on a host."),
        "drain": CommandEntry("operators.hosts.drain", "Cordon a host and move its tasks away."),
        "uncordon": CommandEntry("operators.hosts.uncordon", "Let a host take tasks again."),
        "maintenance": CommandEntry("operators.hosts.maintenance", "Plan maintenance, and take hosts down and up."),
        "gone": CommandEntry("operators.hosts.gone", "Remove an agent for good."),
        "pool": CommandEntry("operators.pool.pool", "Start and end hosts automatically (autoscaling)."),
        "reservation": CommandEntry(
            "operators.volumes.reservation", "Reserve resources of a host for a role, and undo that."
        ),
        "volume": CommandEntry("operators.volumes.volume", "Create, resize and destroy persistent volumes."),
    },
    "Sharing": {
        "team": CommandEntry("operators.team.team", "Add and remove members, and print the teams as a file."),
        "access": CommandEntry("operators.access.access", "Set what users and groups may do."),
        "secret": CommandEntry("operators.secret.secret", "Store passwords and tokens for tasks."),
        "quota": CommandEntry("operators.quota.quota", "Guarantee resources to roles, and limit them."),
        "time-limit": CommandEntry("operators.time_limit.time_limit", "Set default and maximum time limits."),
        "weight": CommandEntry("operators.quota.weight", "Set a role's weight in fair sharing."),
        "shares": CommandEntry("show.shares", "List roles and users, with their weights, shares and ranks."),
        "what-if": CommandEntry(
            "operators.what_if.what_if", "Replay a log of jobs with other hosts, quotas or settings."
        ),
    },
    "Develop": {
        "frameworks": CommandEntry("show.frameworks", "List the frameworks, with their connections and offers."),
        "offers": CommandEntry("show.offers", "List the offers that are not answered yet."),
        "sim": CommandEntry("simulate.sim", "Run simulated clusters with random faults."),
        "replay": CommandEntry("simulate.replay", "Run a failed simulation again."),
    },
}
"""Every command, under its heading in `--help`. A command cannot exist without being listed there."""
COMMANDS = {name: entry for section in SECTIONS.values() for name, entry in section.items()}
"""Every command's entry, by name."""
DAILY = (
    *("run", "submit", "apply", "jobs", "show", "logs", "why", "wait", "files", "exec", "cancel"),
    *("status", "hosts", "start"),
)
"""The commands that `--help` describes. It only names the others."""


def command_of(entry: CommandEntry) -> Command | Subcommands:
    """Import and return what an entry names."""
    module, _, attribute = f"{__package__}.{entry.target}".rpartition(".")
    command: Command | Subcommands = getattr(importlib.import_module(module), attribute)
    return command
