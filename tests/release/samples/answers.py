"""Records what a cluster answers with `--json`, and finds what a later release answers differently.

Every recorded value must be there again, and be equal. A later answer may have more keys and more rows. Each exception
is a pattern for the path of a value, such as `jobs --all[store].progress.ready`, in which `*` stands for any text.
"""

import math
import re
import time
from collections.abc import Iterator
from typing import Any

from mesos_actor.protocol.releases import Release
from tests.patience import PATIENCE_S
from tests.release.samples.machine import Machine

QUESTIONS = (
    *("status", "hosts", "jobs --all", "frameworks", "tasks", "history jobs", "history tasks", "history usage"),
    *("quota list", "time-limit list", "shares", "access show", "keys list", "secret list", "audit"),
    *("reservation list", "volume list", "maintenance list", "pool list", "actors list"),
    *("service list", "service history store", "endpoints store", "cron list", "cron history leap-day"),
)
"""Besides these, `show` is asked about each job."""
COMMANDS_OF_0_4 = {"reservation list": "reservations"}
NAMING_KEYS = ("name", "hostname", "day", "role", "principal", "position", "key_id", "run_id", "container_id")

RUNNING = (
    # The actor `tally` is job 0, and the service `store` job 3. Both ran at the stop, and start again.
    *(f"*[{name} *].{key}" for name in ("actors-default", "store") for key in ("*_hours", "mean_elapsed_s", "tasks")),
    *(f"show {job}.{key}" for job in (0, 3) for key in ("job.*_hours", "job.mean_elapsed_s", "curves.*", "report.*")),
    *("*tasks[tally *", "*tasks[store *", "actors list[*].reason", "actors list[*].restarts"),
    *(f"{question}*task_id" for question in ("actors list", "endpoints", "service list", "volume list")),
    *("service list*.running_since_us", "history usage*_hours", "history usage*.tasks", "shares*.past_use"),
    # If the hosts are slow to start, the pool tries to rent one for those two jobs.
    *("pool list[*].hosts", "pool list[*].host_hours", "pool list[*].problem"),
)
OF_A_LEADER = (
    # A leader knows these only since its election, whatever its release is.
    *("status.master_id", "status.term", "status.now_us", "status.agents.gone", "*.origin", "*.left_ms"),
    *("tasks[saved/saved* leaver *", "*tasks[*].launched_us", "*tasks[*].updated_us"),
)
OF_THE_CALENDAR = (
    # The cron job `leap-day` is job 4. It misses a run every four years.
    "*[leap-day *].progress.failed",
    "show 4.job.progress.failed",
    "cron list[leap-day *].next",
)
OF_THE_UPGRADE = ("hosts[*].version", "hosts[*].release", "status.problem*")
NOT_IN_A_BACKUP = (
    # Saved results and the actor's module. Without that, the actor does not run, and takes no resources.
    *("show 1.lost_results", "actors list*", "*[actors-default *].progress.*", "*[actors-default *].used.*"),
    *("*[actors-default *].job_state", "show 0.job.*", "hosts[north].executors", "hosts[north].tasks"),
    *("hosts[north].used.*", "shares*.held.*", "shares*.rank", "shares*.share", "status.tasks.*", "status.used.*"),
    # The time in which a framework may come back begins anew, and a report says that the history is incomplete.
    *("*.deadline_us", "show *.report.notes"),
)
CHANGED_AFTER = {
    # Later releases have these in other words, or leave out what is the default.
    Release(0, 4): ("cron list[*].state", "service list[*].state", "show *.definition", "*tasks[*].rss_bytes"),
    Release(0, 5): ("cron list[*].spec.notify", "cron list[*].spec.preemptible", "cron list[*].spec.priority"),
    # A report suggests no rerun of somebody else's job.
    Release(0, 6): ("show 9.report*.rerun", "show 9.report.notes"),
    # A job's use includes its executors, which only the actor's job has.
    Release(0, 7): ("*[actors-default *].used.*", "show 0.job.used.*"),
}
"""What differs in the samples of a release, and of those before it."""


def record(machine: Machine, release: Release) -> dict[str, Any]:
    """The answers of a cluster, by the question as today's release spells it."""
    spellings = COMMANDS_OF_0_4 if release == Release(0, 4) else {}
    questions = [*QUESTIONS, *(f"show {job['number']}" for job in machine.json("jobs --all"))]
    return {question: machine.json(spellings.get(question, question)) for question in questions}


def values_of(answer: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield each value in an answer with its path. Rows go by their names, since other rows may come between them."""
    if isinstance(answer, dict) and answer:
        for key, value in answer.items():
            yield from values_of(value, f"{path}.{key}")
    elif isinstance(answer, list) and answer and isinstance(answer[0], dict):
        names = []
        for row in answer:
            name = " ".join(str(row[key]) for key in NAMING_KEYS if row.get(key))
            yield from values_of(row, f"{path}[{name}{'+' * names.count(name)}]")
            names.append(name)
    else:
        yield path, answer


def _is_same(now: Any, before: Any) -> bool:
    """SQLite writes 15 digits of a number into JSON, and its newer releases write 17."""
    return math.isclose(now, before, rel_tol=1e-14) if type(now) is type(before) is float else bool(now == before)


def await_equal(machine: Machine, recorded: dict[str, Any], release: Release, *, is_restored: bool) -> None:
    """Wait until the cluster gives each recorded value again. Hosts have to report first, and tasks to start."""
    patterns = [*RUNNING, *OF_A_LEADER, *OF_THE_CALENDAR, *OF_THE_UPGRADE, *(NOT_IN_A_BACKUP if is_restored else ())]
    patterns += [pattern for last, changed in CHANGED_AFTER.items() if release <= last for pattern in changed]
    is_excepted = re.compile("|".join(re.escape(pattern).replace(r"\*", ".*") for pattern in patterns)).fullmatch

    deadline_s = time.monotonic() + PATIENCE_S
    for question, answer in recorded.items():
        before = {path: value for path, value in values_of(answer, question) if not is_excepted(path)}
        while True:
            now = dict(values_of(machine.json(question), question))
            differences = [
                f"{path} was {value!r}, and is {now.get(path, 'missing')!r}"
                for path, value in before.items()
                if path not in now or not _is_same(now[path], value)
            ]
            if not differences:
                break
            assert time.monotonic() < deadline_s, "\n".join(differences)
