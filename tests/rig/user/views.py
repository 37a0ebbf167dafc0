"""The ways of reading a job that has ended. Each is held against the documents' outcome and against the ledger."""

import json
import re
from collections import Counter
from typing import Any, NamedTuple

from tests.cluster.separate_hosts import wait_until
from tests.rig.user.front_ends import in_python
from tests.rig.user.office import PATIENCE_S
from tests.rig.user.plot import ERROR, Plot
from tests.rig.user.terminal import expect

DRAWN_VIEWS = 2


class Outcome(NamedTuple):
    state: str
    finished: list[str]
    """The instances."""

    @property
    def wait_status(self) -> int:
        return 0 if self.state == "finished" else 1


def is_own_task(row: Any) -> bool:
    """Whether a row of `tasks` is neither an init step nor a sidecar."""
    return not re.search("prepare|watch", row["task_id"])


def name_instance(plot: Plot, instance: str) -> str:
    """Return what the user types for an instance of the first step."""
    return instance.replace("main", "$group" if plot.story.has("steps") else '"$job"')


class Views:
    def __init__(self, plot: Plot, outcome: Outcome) -> None:
        self._plot = plot
        self._story = plot.story
        self._terminal = plot.terminal
        self._outcome = outcome
        self._finished_first = [instance for instance in outcome.finished if instance in plot.first_step]
        self._report: Any = None
        self._job_id = ""

    def check(self, *, fetches: bool = True) -> None:
        """Check the results and the report, and a few of the other views, which are too many for every story."""
        if fetches:
            self._check_delivery()
        if self._story.has("teammate"):
            self._check_copy()
        self._check_report()
        if self._story.has("sbatch"):
            self._check_sacct()

        others = [
            self._check_text,
            self._check_jobs,
            self._check_tasks,
            self._check_history,
            self._check_logs,
            self._check_one_log,
            self._check_failed_logs,
            self._check_copy,
            self._check_python,
            self._check_other_team,
        ]
        for view in (self._check_page, *self._plot.rng.sample(others, DRAWN_VIEWS)):
            view()
        if not fetches:
            self._terminal.take_suggestions(" wait ")
        self._plot.follow_suggestions(self._outcome.wait_status)

    def _check_delivery(self) -> None:
        story, terminal = self._story, self._terminal
        folder = "there" if story.has("elsewhere", "by-teammate") else "out"
        if story.has("by-teammate"):
            terminal.do("as carol mesos-actor wait $number --output-dir there", self._outcome.wait_status)
        elif story.has("elsewhere"):
            terminal.do('mesos-actor wait "$job" --output-dir there', self._outcome.wait_status)
        elif not story.has("run"):
            terminal.do('mesos-actor wait "$job"', self._outcome.wait_status)

        for instance in [] if story.has("no-files") else self._finished_first:
            file = instance.removeprefix("main.") + ("/part" if story.has("folder") else ".txt")
            self._plot.trace(terminal.look(f"cat {folder}/{file}"), [instance])

    def _check_report(self) -> None:
        shown = self._terminal.read_json('show "$job"')
        report = self._report = shown["report"]
        self._job_id = (shown.get("runs") or [shown["job"]])[-1]["framework_id"]
        expect(int(self._terminal.variables["number"]) in report["attempts"], "that is another job")
        expect(report["state"] == self._outcome.state, f"the job is {self._outcome.state}, not {report['state']}")
        expect(not shown.get("lost_results"), "no result is lost")
        if self._outcome.state == "failed" and not self._story.has("slow"):
            lines = [group["last_line"] for group in report["failures"]]
            expect(ERROR in lines, f"the error was {ERROR!r}, and not {lines}")
        if self._story.has("run"):  # whose report has tasks instead of instances
            return

        counts = Counter(report["instances"])
        expect(counts["finished"] == len(self._outcome.finished), f"{self._outcome.finished} have finished: {counts}")
        expect(counts.total() == len(self._plot.instances), f"the instances are {self._plot.instances}: {counts}")
        expect(bool(report["failures"]) == (self._outcome.state != "finished"), "the failures contradict the state")

    def _check_sacct(self) -> None:
        states = self._terminal.look("sacct -j $number -XnP -o State").splitlines()
        expect(len(states) == len(self._plot.instances), f"the instances are {self._plot.instances}")
        expect(states.count("COMPLETED") == len(self._outcome.finished), f"{self._outcome.finished} have finished")

    def _check_page(self) -> None:
        office = self._plot.office
        address = f"{office.page}read?what=report&id={self._job_id}"
        line = f"curl --silent --oauth2-bearer {office.page_token} '{address}'"
        # Like the page's script, this asks again while the server is busy or has no leader.
        wait_until(lambda: '"report":' in self._terminal.look(line), "the page has the report", PATIENCE_S, pause_s=1)
        report = json.loads(self._terminal.last_output)["report"]
        for key in ("state", "instances", "attempts", "rerun"):
            expect(report[key] == self._report[key], f"`show` has the {key} {self._report[key]}")

    def _check_text(self) -> None:
        verbs = ["show", "why"] if self._outcome.state == "failed" else ["show"]  # only then has `why` the report
        text = self._terminal.look(f'mesos-actor {self._plot.rng.choice(verbs)} "$job"')
        expect(self._outcome.state in text, f"the job is {self._outcome.state}")
        if self._outcome.state == "failed" and not self._story.has("slow"):
            expect(ERROR in text, f"the error was {ERROR!r}")

    def _check_jobs(self) -> None:
        rows = self._terminal.read_json("jobs --mine --since 10m")
        states = [row["job_state"] for row in rows if row["number"] == self._report["number"]]
        expect(states == [self._outcome.state], f"the job is {self._outcome.state}, and not {states}")

    def _check_tasks(self) -> None:
        rows = self._terminal.read_json('tasks "$job"')
        states = Counter(row["state"] for row in rows if is_own_task(row))
        expect(not states["RUNNING"], "the job has ended")
        if not self._story.has("gang"):  # a rank may finish although its gang does not
            expect(states["FINISHED"] == len(self._outcome.finished), f"{self._outcome.finished} have finished")

    def _check_history(self) -> None:
        rows = self._terminal.read_json(f"history tasks --job {','.join(map(str, self._report['attempts']))}")
        expect(len(rows) >= len(self._plot.list_runs()), f"these have run: {self._plot.list_runs()}")
        expect(len(rows) == self._report["totals"]["tasks"], f"the report has {self._report['totals']}")

    def _check_logs(self) -> None:
        self._plot.trace(self._terminal.look('mesos-actor logs "$job"'), self._outcome.finished, may_have_others=True)

    def _check_one_log(self) -> None:
        for instance in self._finished_first[-1:]:
            self._plot.trace(self._terminal.look(f"mesos-actor logs {name_instance(self._plot, instance)}"), [instance])

    def _check_failed_logs(self) -> None:
        failed = [run for run in self._plot.list_runs() if run.status in ("3", "4")]
        if failed:
            text = self._terminal.look('mesos-actor logs --failed "$job" 2>&1')
            expect(f"note-{failed[-1].word}" in text, f"{failed[-1]} has failed")

    def _check_copy(self) -> None:
        if self._outcome.finished:
            # A job of sbatch works in the user's folder, and a removed host leaves only output and named results.
            path = "stdout" if self._story.has("sbatch", "host-removed") else "result"
            self._terminal.do(f'rm -rf copy; mesos-actor files cp "$job" {path} copy', self._outcome.wait_status)
            self._plot.trace(self._terminal.look("grep -r . copy"), self._outcome.finished, may_have_others=True)

    def _check_python(self) -> None:
        text = self._terminal.look(in_python("(job := Jobs().find('$job')).report().state, job.logs()"))
        expect(text.startswith(self._outcome.state), f"the job is {self._outcome.state}")
        self._plot.trace(text, self._outcome.finished, may_have_others=True)

    def _check_other_team(self) -> None:
        verbs = ["show", "show --definition", "logs", "tasks", "why", "wait", "submit --dry-run --again"]
        text = self._terminal.look(f"! as bob mesos-actor {self._plot.rng.choice(verbs)} $number 2>&1")
        expect(self._plot.label not in text and "half-" not in text, "Bob belongs to another team")
