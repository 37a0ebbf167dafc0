"""The plots of a service, and of a Python program with calls or an actor."""

from tests.cluster.separate_hosts import wait_until
from tests.rig.user.front_ends import Submission
from tests.rig.user.office import PATIENCE_S
from tests.rig.user.plot import ERROR, Plot, Run
from tests.rig.user.terminal import expect


class ServicePlot(Plot):
    """The service's one instance serves or crashes. Then the user applies new code, and at last cancels the service."""

    def begin(self) -> None:
        self.terminal.assign("number", Submission(self.story).format_line())
        self.terminal.assign("job", "echo $name" if self.story.has("by-name") else "echo $number")
        self.terminal.do("await 1 began")

    def end(self) -> None:
        terminal = self.terminal
        terminal.do("touch $LEDGER/go")
        if self.story.has("bug"):
            terminal.do("await 1 3")
            wait_until(lambda: ERROR in terminal.look("mesos-actor show $job"), "the crash is shown", PATIENCE_S, 1)
            expect(ERROR in terminal.look("mesos-actor why $job"), f"the error was {ERROR!r}")
        else:
            terminal.do("await 1 0")
            self._check_logs()

    def review(self) -> None:
        terminal = self.terminal
        terminal.do("sed -i 's/^note 0$/note corrected; note 0/' task.sh src/task.sh")
        self.correct_code()
        terminal.do(f"{Submission(self.story).format_line()} --wait; await 1 corrected")
        self._check_logs()

        versions = terminal.read_json("service history $name")
        terminal.do("mesos-actor show --definition $job >again.toml; mesos-actor apply again.toml")
        expect(len(terminal.read_json("service history $name")) == len(versions), "the definition is unchanged")
        self.follow_suggestions()
        terminal.do("mesos-actor cancel $job; await_end $job")

    def list_runs(self) -> list[Run]:
        """The run that serves comes last, although the old version may crash once more during the update."""
        return sorted(super().list_runs(), key=lambda run: run.status == "0")

    def _check_logs(self) -> None:
        self.trace(self.terminal.look("mesos-actor logs $job"), self.instances, may_have_others=True)


class PythonPlot(Plot):
    """kit/remote.py makes three calls. After a failure, the user corrects the code and runs her program again."""

    def begin(self) -> None:
        self.terminal.do(f"background {Submission(self.story).format_line()}; await 1 began")
        self.let_teammate_use_the_name()
        if self.story.has("calls") and self.story.has("drain"):  # a drain waits for calls, so they end by themselves
            self.terminal.do("(sleep 20; touch $LEDGER/go) >/dev/null 2>&1 &")

    def end(self) -> None:
        self._check_answers(self.terminal.do("touch $LEDGER/go; collect"), has_bug=self.story.has("bug"))

    def review(self) -> None:
        terminal = self.terminal
        if self.story.has("bug"):
            self.correct_code()
            self._check_answers(terminal.do(Submission(self.story).format_line()), has_bug=False)

        if self.story.has("calls"):
            job = terminal.read_json("show $name")["job"]
            expect(job["principal"] == "alice", "that is another job")
            expect(job["job_state"] != "running", "the program has ended")
        else:
            states = [row["state"] for row in terminal.read_json("actors list") if row["name"] == self.label]
            expect("running" not in states, "the actor's program has ended")
        self.follow_suggestions()

    def _check_answers(self, output: str, *, has_bug: bool) -> None:
        answers = output.splitlines()
        expect(len(answers) == len(self.instances), "each call has one answer")
        for instance, answer in zip(self.instances, answers, strict=True):
            if has_bug and instance == self.victim:
                expect(ERROR in answer, f"the last call has raised {ERROR!r}")
            else:
                self.trace(answer, [instance])
