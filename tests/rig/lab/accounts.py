"""Holds what a member is told against the ledger: her jobs' reports, the web page, and for Slurm's jobs `sacct`."""

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from mesos_actor.protocol.ids import id_number
from mesos_actor.simulation.judge.record import EndedBy, JobTrace, Process
from tests.cluster.separate_hosts import wait_until
from tests.rig.ledger import count_effects, read_ledger
from tests.rig.premises import Person

PAGE_ADDRESS = re.compile(r"(http://\S+/page/)\?token=(\S+)")
HOST_RESTARTED = re.compile("the host was restarted while it ran|The host was stopped or restarted")
"""An attempt that a power cut has ended is listed as failed, and its reason must name the restart
(docs/reference/batches.md). The second wording is for an attempt that had only just begun, so that the launcher's log
has nothing of it."""


def _read_indexes(text: str) -> set[int]:
    """Read a list such as `3,8-10`."""
    indexes: set[int] = set()
    for part in text.split(","):
        first, _, last = part.partition("-")
        indexes.update(range(int(first), int(last or first) + 1))
    return indexes


class Accounts:
    """Serves the page on the member's laptop, as `mesos-actor page` does for her."""

    def __init__(self, member: Person) -> None:
        self._member = member
        laptop = member.host
        laptop.spawn("mesos-actor", "page")
        wait_until(lambda: PAGE_ADDRESS.search(laptop.log.read_text()), "the page is served")
        ((self._page, self._token),) = PAGE_ADDRESS.findall(laptop.log.read_text())

    def _read_page(self, what: str, job: JobTrace) -> Any:
        """Return the data that the page's script gets for a part of a job's page. Like that script, it asks again."""
        address = f"{self._page}read?what={what}&id={job.ids[0]}"
        answers = []

        def has_answered() -> bool:
            ended = self._member.attempt(f"curl --silent --fail --oauth2-bearer {self._token} '{address}'")
            if ended.returncode == 0 and "error" not in (answer := json.loads(ended.stdout)):
                answers.append(answer)
            return bool(answers)

        wait_until(has_answered, f"the page has the {what} of {job.name}", pause_s=2)
        return answers[0]

    def _list_processes(self, job: JobTrace) -> list[Process]:
        premises = self._member.premises
        processes = read_ledger(premises.ledger.read_text().splitlines(), premises.record)
        return [process for process in processes if process.job_id in job.ids]

    def _find_last_processes(self, attempts: Sequence[JobTrace]) -> dict[int, Process]:
        """Return the process that has decided each instance: the last that has ended by itself."""
        processes = (process for job in attempts for process in self._list_processes(job))
        return {process.index: process for process in processes if process.exit_status is not None}

    def find_successes_on(self, host: str, attempts: Sequence[JobTrace]) -> set[int]:
        last = self._find_last_processes(attempts).values()
        return {process.index for process in last if process.host == host and process.has_succeeded}

    def check_failures(self, job: JobTrace, mistakes: Mapping[str, set[int]]) -> None:
        """Raises AssertionError unless the report names the instances that have failed, each under its true cause."""
        failed = {index for index, process in self._find_last_processes([job]).items() if not process.has_succeeded}
        assert failed == set().union(*mistakes.values()), f"by the ledger, {failed} have failed"

        report = self._member.rows(f"show {job.ids[0]}")["report"]
        reported: set[int] = set()
        for group in report["failures"]:
            indexes = _read_indexes(group["indexes"])
            reported |= indexes
            assert group["cause"] == "exit status 1", group
            # A line cannot be read while its host or the link is down, and the report must then say so.
            causes = [line for line, of_line in mistakes.items() if indexes <= of_line]
            assert group["last_line"].startswith(tuple(causes)) if group["last_line"] else group["remark"], group
        assert reported == failed, report

    def compare_sweep(self, attempts: Sequence[JobTrace]) -> Iterator[str]:
        """Yield each difference from the ledger, for a sweep whose last attempt has finished."""
        name = attempts[0].name
        last = self._find_last_processes(attempts).values()
        finished = {"finished": sum(process.has_succeeded for process in last)}
        reports = {
            "show": self._member.rows(f"show {attempts[0].ids[0]}")["report"],
            "the page": self._read_page("report", attempts[0])["report"],
        }
        true = ("finished", finished, [id_number(job.ids[0]) for job in attempts])
        for source, report in reports.items():
            told = (report["state"], +Counter(report["instances"]), report["attempts"])
            if report["failures"]:
                yield f"{name}: {source} still has the failures {report['failures']}"
            if told != true:
                yield f"{name}: {source} has {told}, and the ledger {true}"

        for job in attempts:
            yield from self._compare_tasks(job)

    def _compare_tasks(self, job: JobTrace) -> Iterator[str]:
        last = self._find_last_processes([job]).values()
        ran = {(process.task_id, process.host, "failed" if process.exit_status else "finished") for process in last}

        rows = self._read_page("tasks", job)["rows"]
        cut_off = {process.task_id for process in self._list_processes(job) if process.ended_by is EndedBy.POWER_CUT}
        explained = {
            row["task_id"] for row in rows if row["state"] == "failed" and HOST_RESTARTED.search(row["message"])
        }
        ended = (row for row in rows if row["state"] in ("finished", "failed"))
        ended = (row for row in ended if row["task_id"] not in cut_off & explained)
        shown = {(row["task_id"], self._name_machine(row["host"]), row["state"]) for row in ended}
        if shown != ran:
            yield f"{job.ids[0]}: only the page has {shown - ran}, and only the ledger {ran - shown}"

    def _name_machine(self, hostname: str) -> str:
        return self._member.premises.rented_names.get(hostname, hostname)

    def compare_array(self, number: int) -> Iterator[str]:
        """Yield each difference from the ledger, for an ended job of scan.sbatch."""
        effects = count_effects(self._member.premises.ledger.read_text())
        ends = {effect for effect in effects if effect.startswith(f"{number}_")}
        unlisted = {end.split()[0] for end in ends}

        for line in self._member.run(f"sacct -j {number} -X -n -P -o JobID,NodeList,State,ExitCode").splitlines():
            task, host, state, exit_code = line.split("|")
            status = int(exit_code.partition(":")[0])
            unlisted.discard(task)
            # A task whose end was lost with its host has run twice, and so has two ends.
            is_true = f"{task} {self._name_machine(host)} {status}" in ends
            if not is_true or state != ("FAILED" if status else "COMPLETED"):
                yield f"sacct has {line}, and the ledger {sorted(ends)}"
        if unlisted or not ends:
            yield f"sacct lacks {unlisted or number}"

        failed = {int(end.split()[0].partition("_")[2]) for end in ends if not end.endswith(" 0")}
        groups = self._member.rows(f"show {number}")["report"]["failures"]
        if [_read_indexes(group["indexes"]) for group in groups] != [failed]:
            yield f"the report of {number} has {groups}, and by the ledger {failed} have failed"
