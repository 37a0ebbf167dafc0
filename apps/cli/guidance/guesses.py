"""Suggestions for users of Docker, kubectl, Nomad and Mesos: a table from what they type to the command that they need.

A guess is answered, never run: the other program's command rarely means exactly what ours does. The table is consulted
only after a command line was refused, so no entry can hide a real command.
"""

from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor.protocol.suggestions import command

ANY_NAME = "NAME"
"""As the second word of a guess, this stands for any word that is not an option."""


class Guess(NamedTuple):
    """An entry in the table of suggestions: one of our commands, and the wrong command lines that people type
    for it.
    """

    purpose: str
    """What the command does. It completes the words "To …"."""
    command: str
    typed: str
    """The beginnings of the wrong lines, of one or two words each, with commas between them."""

    def spellings(self) -> list[str]:
        return self.typed.split(", ")


GUESSES = (
    # Looking at jobs and tasks.
    Guess("list the jobs", "jobs", "ps, ls, list, queue, get, job, batch, jobs list, jobs ls, get jobs, get all"),
    Guess(
        "list the tasks",
        "tasks",
        "ps, get, task, pod, pods, alloc, container, containers, get pods, get pod, get po, get tasks, service ps",
    ),
    Guess(
        "list the services",
        "service list",
        "services, deployments, get services, get service, get svc, get deployments, get deployment, get deploy, "
        "service ls",
    ),
    Guess("list the cron jobs", "cron list", "crontab, cronjobs, get cronjobs, get cronjob, cron ls"),
    Guess(
        "see one job or task",
        "show JOB",
        "describe, inspect, status NAME, jobs NAME, job status, job inspect, job show, alloc status, task show, "
        "batch show, service show, service status, service inspect, service describe, service info, cron show",
    ),
    Guess("learn why a job, a task or a host is in its state", "why NAME", "describe, status NAME, explain"),
    Guess(
        "print a job's or a task's output",
        "logs JOB",
        "log, tail, job logs, alloc logs, task logs, batch logs, service logs, cron logs, compose logs",
    ),
    Guess("see what the tasks use", "top", "stats, top NAME"),
    Guess("list the events", "events", "get events"),
    # Starting and changing work.
    Guess(
        "start or change what a file describes",
        "apply FILE",
        "up, create, deploy, compose, stack, start NAME, apply -f, apply --file, apply --filename, job run, job apply, "
        "job submit, batch submit, batch apply, service create, service update, service start, service run, "
        "cron create, cron add, pool create, edit",
    ),
    Guess("start a cluster on this host", "start", "up, agent, server, cluster start, swarm init"),
    Guess("check a file without starting it", "apply FILE --dry-run", "plan, diff, validate, job plan, job validate"),
    Guess("run a command in the background", "submit -- COMMAND", "run -d, run --detach"),
    Guess("change the number of a service's instances", "service scale NAME N", "scale, job scale"),
    Guess("replace a service's instances", "service restart NAME", "restart, job restart, rollout restart"),
    Guess("run a batch's running tasks again", "requeue JOB", "restart, job restart"),
    Guess("return to a service's last good version", "service rollback NAME", "rollback, rollout undo, job revert"),
    Guess("see a service's versions", "service history NAME", "rollout, job history"),
    Guess("let a batch start no more tasks", "hold JOB", "pause, suspend"),
    Guess("let a held batch go on", "release JOB", "unpause, resume"),
    # Ending work. No guess leads to `stop` alone, because `stop` ends the whole cluster of this host.
    Guess(
        "end a job of any kind",
        "cancel JOB",
        "rm, delete, remove, down, stop NAME, job stop, job cancel, job delete, batch cancel, batch stop, "
        "compose down, container stop, container rm",
    ),
    Guess("end a service", "service remove NAME", "service stop, service rm, service delete"),
    Guess("remove a cron job", "cron remove NAME", "cron stop, cron rm, cron delete"),
    Guess("end one task", "kill TASK", "task stop, alloc stop, delete pod"),
    # Reaching into a task.
    Guess("reach a job's port from here", "forward JOB", "port-forward, port"),
    Guess("run a command in a task", "exec TASK -- COMMAND", "shell, alloc exec, task exec, service exec"),
    Guess("set up `ssh JOB.mesos`", "ssh-config", "ssh"),
    Guess("copy a task's files", "files cp TASK PATH", "cp"),
    Guess("list a task's files", "files ls TASK", "alloc fs"),
    # The cluster.
    Guess(
        "list the hosts",
        "hosts",
        "nodes, node, host, agent, get, get nodes, get node, get no, get hosts, node status, hosts list, hosts ls, "
        "agents list, agents ls",
    ),
    Guess("see one host", "why HOST", "node status, node inspect, describe node, host show, hosts NAME, agents NAME"),
    Guess("move a host's tasks away", "drain HOST", "node drain"),
    Guess("start no new tasks on a host", "cordon HOST", "node cordon, node eligibility"),
    Guess("remove a host for good", "gone HOST", "node rm, delete node, host remove"),
    Guess("add a host", "invite agent", "host add, node add, swarm"),
    Guess("see the state of the cluster", "status", "info, cluster, cluster-info, health, system"),
    Guess("list the masters", "masters", "server members, members, masters list, masters ls"),
    Guess("open the web page", "page", "ui, dashboard"),
    Guess("join a cluster", "join TOKEN", "login, swarm join"),
    Guess("list the clusters that you have joined", "context list", "config, contexts"),
    Guess("see who may do what", "access show", "users, acl, auth"),
    Guess("see the teams", "team show", "teams, team list"),
    Guess("change or delete teams", "apply FILE", "team apply, access remove"),
    Guess("remove a person", "team remove USER", "access remove"),
    Guess("list the roles", "shares", "namespace, namespaces, get namespaces, get ns"),
    Guess("list the secrets", "secret list", "secrets, get secrets"),
    Guess("list the volumes", "volume list", "volumes, get pv, get pvc"),
    Guess("list all commands", "help --all", "dev, commands"),
    # The names of Mesos' endpoints.
    Guess("end a job or any other framework", "cancel JOB", "teardown"),
    Guess("reserve resources", "reservation add HOST RESOURCES --role ROLE", "reserve"),
    Guess("undo a reservation", "reservation remove HOST --role ROLE", "unreserve"),
    Guess("list the reservations", "reservation list", "reservations"),
    Guess("list the roles with their weights and shares", "shares", "roles"),
)
"""The table of suggestions for wrong command lines. A spelling that is in several entries is answered with all of them,
in this order.
"""


def answer_guess(words: Sequence[str]) -> str:
    """Return the error for a refused command line that is in `GUESSES`, or else an empty string."""
    if words and words[0] == "help":
        words = words[1:]
    for spelling in _spellings_of(words):
        guesses = [guess for guess in GUESSES if spelling in guess.spellings()]
        if guesses:
            steps = [f"{guess.purpose}, use: {command()} {guess.command}" for guess in guesses]
            return f"{_cause(spelling)}. To {'; to '.join(steps)}"
    return ""


def _spellings_of(words: Sequence[str]) -> list[str]:
    """Return the spellings under which a line may be in the table, the most exact one first."""
    spellings = [" ".join(words[:2])]
    if len(words) > 1 and not words[1].startswith("-"):
        spellings.append(f"{words[0]} {ANY_NAME}")
    return [*spellings, *words[:1]]


def _cause(spelling: str) -> str:
    first, _, second = spelling.partition(" ")
    if second == ANY_NAME:
        return f"The command {first!r} takes no name, and has done nothing"
    if second.startswith("-"):
        return f"The command {first!r} has no option {second}"
    return f"No such command {spelling!r}"
