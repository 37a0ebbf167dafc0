"""The table of all commands. A command's module is imported only when it is called."""

from __future__ import annotations

import importlib
from typing import NamedTuple

from ..terminal.parameters import Command
from .options import Group


class Entry(NamedTuple):
    """A command: the dotted name of its function or `Group` in this package, and a summary that fits 80 columns."""

    target: str
    summary: str
    options_first: bool = False
    """Whether all words from its first argument on are arguments."""


SECTIONS = {
    "Start work": {
        "run": Entry(
            "submission.run.run_command",
            "Run a command in the foreground, with its input and output.",
            options_first=True,
        ),
        "apply": Entry("submission.apply.apply", "Apply the file of a service, batch, cron job, pool or teams."),
        "submit": Entry("submission.submit.submit", "Start a batch in the background, and print its number."),
        "service": Entry("services.service", "Keep copies of a task running, and update them one by one."),
        "cron": Entry("cron.cron", "Run a batch on a schedule."),
        "actors": Entry("actors.actors", "List and stop the actors that Python programs have spawned."),
        "slurm": Entry("submission.slurm.slurm", "Install sbatch, srun, squeue and Slurm's other commands."),
    },
    "Watch work": {
        "jobs": Entry("show.jobs", "List the jobs, with their states and progress."),
        "tasks": Entry("show.tasks", "List running and recently ended tasks."),
        "show": Entry("show.show", "Show a job's or a task's definition, addresses and use."),
        "logs": Entry("logs.logs", "Print the output of a job or a task."),
        "why": Entry("show.why", "Explain the state of a task, a job or a host."),
        "top": Entry("show.top", "Show the CPU and memory usage of running tasks, live."),
        "wait": Entry("work.wait", "Wait until jobs have ended."),
        "endpoints": Entry("discovery.endpoints", "List the addresses of a service's ready copies."),
        "history": Entry("history.history", "List past tasks and jobs, and usage by day."),
        "trace": Entry("history.trace", "Show how long each step of a task took."),
    },
    "Change and end work": {
        "cancel": Entry("work.cancel", "End jobs, with their tasks."),
        "kill": Entry("work.kill", "End one task."),
        "signal": Entry("exec_client.signal_command", "Send a signal to a task, or to all tasks of a job."),
        "hold": Entry("work.hold", "Let a batch start no more tasks."),
        "release": Entry("work.release", "Let a held batch go on."),
        "update": Entry("work.update", "Change a batch's time limit, order, max_running or start."),
        "requeue": Entry("work.requeue", "Stop a batch's running tasks, and run them again."),
    },
    "Reach into a task": {
        "exec": Entry("exec_client.exec_command", "Run a command inside a running task's container."),
        "attach": Entry("exec_client.attach_command", "Connect to a running task's input and output."),
        "forward": Entry("exec_client.forward_command", "Bring a job's port, such as a notebook's, to this machine."),
        "ssh-config": Entry("exec_client.ssh_config_command", "Print the lines with which `ssh JOB.mesos` works."),
        "ssh-proxy": Entry("exec_client.ssh_proxy_command", "Connect ssh to a job; those lines run it."),
        "files": Entry("files.files", "List, read and copy the files in a task's sandbox."),
    },
    "Watch the cluster": {
        "status": Entry("views.status_view.status", "Show the cluster's problems, its leader and its usage."),
        "hosts": Entry("show.agents", "List the hosts, with their used and total resources."),
        "agents": Entry("show.agents", "The same as hosts, by Mesos' word for them."),
        "page": Entry("page.page", "Serve the web page here, or print a link to it."),
        "events": Entry("events.events", "List changes of masters, hosts and jobs, and failures."),
        "audit": Entry("operators.access.audit", "List who gave which order."),
    },
    "Set up a cluster": {
        "start": Entry("operators.serve.start", "Start a master, an agent, or a one-host cluster."),
        "stop": Entry("operators.serve.stop", "End this host's cluster, master or agent with its tasks."),
        "init": Entry("operators.serve.init", "Create the key of a cluster or of a user."),
        "invite": Entry("operators.invitations.invite", "Print the command with which an agent or a user joins."),
        "join": Entry("operators.invitations.join", "Join a cluster as a user or an agent, with an invitation."),
        "context": Entry("contexts.context", "List the clusters that you have joined, and choose one."),
        "masters": Entry("operators.masters.masters", "List, add or remove masters, or transfer leadership."),
        "keys": Entry("operators.keys.keys", "List and revoke keys, and rotate the cluster's."),
        "reload": Entry("operators.reload.reload", "Make masters and agents read their configuration again."),
        "registry": Entry("operators.registry.registry", "Show, back up and restore the masters' state."),
        "dns": Entry("discovery.dns", "Serve the endpoints of services by DNS."),
    },
    "Manage hosts": {
        "cordon": Entry("operators.hosts.cordon", "Start no new tasks on a host."),
        "drain": Entry("operators.hosts.drain", "Cordon a host and move its tasks away."),
        "uncordon": Entry("operators.hosts.uncordon", "Let a host take tasks again."),
        "maintenance": Entry("operators.hosts.maintenance", "Plan maintenance, and take hosts down and up."),
        "gone": Entry("operators.hosts.gone", "Remove an agent for good."),
        "pool": Entry("operators.pool.pool", "Start and end hosts by demand."),
        "demand": Entry("operators.pool.demand", "List the waiting tasks that more hosts would start."),
    },
    "Share the cluster": {
        "team": Entry("operators.team.team", "Add and remove members, and print the teams as a file."),
        "access": Entry("operators.access.access", "Set what users and groups may do."),
        "secret": Entry("operators.secret.secret", "Store passwords and tokens for tasks."),
        "quota": Entry("operators.quota.quota", "Guarantee resources to roles, and limit them."),
        "time-limit": Entry("operators.time_limit.time_limit", "Set default and maximum time limits."),
        "weight": Entry("operators.quota.weight", "Set a role's weight in fair sharing."),
        "roles": Entry("show.roles", "List the roles, with their weights and shares."),
        "shares": Entry("show.shares", "List the holdings, past use and rank of roles and users."),
        "what-if": Entry("operators.what_if.what_if", "Replay a log of jobs with other hosts, quotas or settings."),
    },
    "Reserve resources": {
        "reserve": Entry("operators.volumes.reserve", "Reserve resources of a host for a role."),
        "unreserve": Entry("operators.volumes.unreserve", "Undo a reservation."),
        "reservations": Entry("operators.volumes.reservations", "List the reserved resources."),
        "volume": Entry("operators.volumes.volume", "Create, resize and destroy persistent volumes."),
    },
    "Develop schedulers": {
        "frameworks": Entry("show.frameworks", "List the frameworks, with their connections and offers."),
        "offers": Entry("show.offers", "List the offers that are not answered yet."),
        "teardown": Entry("work.teardown", "End a framework at once, with its tasks."),
        "sim": Entry("simulate.sim", "Run simulated clusters with random faults."),
        "replay": Entry("simulate.replay", "Run a failed simulation again."),
        "chaos": Entry("chaos.chaos", "Inject faults into a real cluster of local processes."),
    },
    "This program": {
        "help": Entry("guidance.about.show_help", "List all commands, or explain one."),
        "version": Entry("guidance.about.print_version", "Print the version."),
        "completion": Entry("completion.completion", "Print the completion script for your shell."),
    },
}
"""Every command, under its heading in `--help`. A command cannot exist without being listed there."""
COMMANDS = {name: entry for section in SECTIONS.values() for name, entry in section.items()}


def command_of(entry: Entry) -> Command | Group:
    """Import and return what an entry names."""
    module, _, attribute = f"{__package__}.{entry.target}".rpartition(".")
    command: Command | Group = getattr(importlib.import_module(module), attribute)
    return command
