"""The page of `mesos-actor --help`: commands in four sections, each with a whole sentence."""

from __future__ import annotations

import inspect
import re
import sys
from typing import Any

from typer.core import TyperGroup

SECTIONS = {
    "Run work": {
        "run": "Run a command in the foreground, with its input and output.",
        "submit": "Start a batch in the background, and print its id.",
        "wait": "Wait until batches have ended.",
        "service": "Keep copies of a task running, and update them one by one.",
        "cron": "Run a batch on a schedule.",
        "actors": "List and stop the actors that Python programs have spawned.",
        "exec": "Run a command inside a running task's container.",
        "attach": "Connect to a running task's input and output.",
        "signal": "Send a signal to a running task.",
        "kill": "End one task.",
        "teardown": "End a batch, a service or another framework, with its tasks.",
    },
    "Look": {
        "status": "Show the cluster's problems, its leader and its usage.",
        "why": "Explain the state of a task, a job or a host.",
        "top": "Show the CPU and memory usage of running tasks, live.",
        "page": "Serve the cluster's web page on this host.",
        "agents": "List the hosts, with their used and total resources.",
        "tasks": "List running and recently ended tasks.",
        "frameworks": "List batches, services and other frameworks.",
        "logs": "Print a task's output.",
        "files": "List, read and copy the files in a task's sandbox.",
        "events": "List changes of masters, hosts and frameworks, and failures.",
        "audit": "List who gave which order.",
        "history": "List past tasks and batches, and usage by day.",
        "trace": "Show how long each step of a task took.",
        "roles": "List the roles, with their weights and shares.",
        "reservations": "List the reserved resources.",
        "offers": "List the offers that are not answered yet.",
        "endpoints": "List the addresses of a service's ready copies.",
        "masters": "List the masters with their lag, or transfer leadership.",
    },
    "Operate": {
        "start": "Start a master, an agent, or a one-host cluster.",
        "init": "Create the key of a cluster or of a user.",
        "keys": "Rotate the cluster's key, and make keys for agents.",
        "reload": "Make masters and agents read their configuration again.",
        "cordon": "Start no new tasks on a host.",
        "drain": "Cordon a host and move its tasks away.",
        "uncordon": "Let a host take tasks again.",
        "maintenance": "Plan maintenance, and take hosts down and up.",
        "gone": "Remove an agent for good.",
        "access": "Set what users and groups may do.",
        "secret": "Store passwords and tokens for tasks.",
        "quota": "Guarantee resources to roles, and limit them.",
        "weight": "Set a role's weight in fair sharing.",
        "reserve": "Reserve resources of a host for a role.",
        "unreserve": "Undo a reservation.",
        "volume": "Create, resize and destroy persistent volumes.",
        "dns": "Serve the endpoints of services by DNS.",
        "registry": "Show, back up and restore the masters' state.",
        "completion": "Print the completion script for your shell.",
    },
    "Test": {
        "sim": "Run simulated clusters with random faults.",
        "replay": "Run a failed simulation again.",
        "chaos": "Inject faults into a real cluster of local processes.",
    },
}
"""Section -> its commands in order, each with a summary that fits 80 columns. Any other command comes last in
`DEFAULT_SECTION`, with the first sentence of its help."""
DEFAULT_SECTION = "Operate"


def summary(command: Any) -> str:
    """Return the first sentence of a command's help."""
    paragraph = " ".join(inspect.cleandoc(command.short_help or command.help or "").split("\n\n")[0].split())
    return re.split(r"(?<=\.) ", paragraph)[0]


class Commands(TyperGroup):
    """A group that lists its commands without cutting their summaries. The top group lists them in sections."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        # Typer reports a missing subcommand as an error whose text is the help, and errors are printed on one line.
        if not args and self.no_args_is_help and not ctx.resilient_parsing:
            print(ctx.get_help(), file=sys.stderr)
            ctx.exit(2)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        if ctx.parent is not None and args[0] not in self.commands and not ctx.resilient_parsing:
            names = ", ".join(name for name, command in self.commands.items() if not command.hidden)
            ctx.fail(f"No such command {args[0]!r}; choose from {names}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        shown = {name: command for name, command in self.commands.items() if not command.hidden}
        rows = {name: summary(command) for name, command in shown.items()}
        sections = {"Commands": rows}
        if ctx.parent is None and "start" in shown:
            sections = {
                title: {name: listed[name] for name in listed if rows.pop(name, "")}
                for title, listed in SECTIONS.items()
            }
            sections[DEFAULT_SECTION] |= rows
        width = max(map(len, shown), default=0)
        for title, texts in sections.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), text) for name, text in texts.items()])
