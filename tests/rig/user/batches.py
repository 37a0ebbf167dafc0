"""The plot of work that ends: a batch, a `run`, a cron job's run, or a job of `sbatch`."""

from tests.cluster.separate_hosts import wait_until
from tests.rig.user.front_ends import Submission, in_python
from tests.rig.user.office import PATIENCE_S
from tests.rig.user.plot import Plot
from tests.rig.user.terminal import SUGGESTION, expect
from tests.rig.user.views import Outcome, Views, is_own_task, name_instance

RUN_STATUSES = {"bug": 3, "forgotten-package": 3, "slow": 124, "cancel": 130}


class BatchPlot(Plot):
    """In the shell, $number is the first attempt's number, and $job is what the user calls the job."""

    @property
    def _outcome(self) -> Outcome:
        """What the documents say of the first attempt."""
        others = [] if self.story.has("gang") else self.first_step[:-1]
        match self.story["fate"]:
            case "cancel":
                return Outcome("cancelled", [])
            case "cancel-one":
                return Outcome("cancelled", others)
            case "bug" | "forgotten-package" | "slow":
                return Outcome("failed", others)
            case _:
                return Outcome("finished", self.instances)

    @property
    def _prints_output(self) -> bool:
        """A run whose output has gone into a pipe is never repeated, so only a run without repeats is piped."""
        return not self.story.has("stdout", "joined-log", "flaky", "checkpoint", "drain")

    @property
    def _width(self) -> int:
        """How many instances run at once."""
        return 1 if self.story.has("one-by-one") else len(self.first_step)

    # -- the first act

    def begin(self) -> None:
        story, terminal = self.story, self.terminal
        if story.has("earlier-job"):
            self._run_other_job("$name")
        if story.has("after", "owned"):
            terminal.assign("other", "mesos-actor submit --hold --cpus 0.1 -- true")
        if story.has("slow"):
            terminal.do("touch $LEDGER/go")
        self._submit()
        terminal.assign("job", 'echo "$name"' if story.has("by-name") else "echo $number")

        if story.has("follow"):
            terminal.do('background mesos-actor logs -f "$job"')
        elif story.has("early-wait"):
            terminal.do('background mesos-actor wait "$job"')
        if story.has("held", "after", "delayed"):
            self._release()
        terminal.do(f"await {self._width} began")
        self.let_teammate_use_the_name()

    def _submit(self) -> None:
        story, terminal = self.story, self.terminal
        line = Submission(story).format_line()
        if story.has("run"):
            terminal.do(f"background {'' if self._prints_output else '$KIT/quietly '}{line}; await 1 began")
        elif story.has("cron"):
            terminal.do(f"{line}; mesos-actor cron trigger $name; await 1 began")
        else:
            terminal.assign("number", line)
            return
        terminal.assign("number", 'number_of "$name"')

    def _release(self) -> None:
        terminal = self.terminal
        advice = "mesos-actor release" if self.story.has("held") else ""
        wait_until(lambda: advice in terminal.look('mesos-actor why "$job"'), "a release is suggested", PATIENCE_S, 1)
        expect(not self.list_runs(), "the job has started too early")
        releases = terminal.take_suggestions(" release ")
        if self.story.has("held"):
            terminal.do(releases[0])
        elif self.story.has("after"):
            terminal.do("mesos-actor release $other")
        else:
            terminal.do("mesos-actor update $number --start-at 'in 1s'")

    def _run_other_job(self, name: str) -> None:
        """Run the same command in the same folder, with a ledger of its own."""
        line = Submission(self.story, starts_at_once=True).format_line()
        if not self.story.has("run"):
            line = f"mesos-actor wait $({line})"
        earlier = list(self.terminal.suggestions)
        self.terminal.do(f'(name="{name}" group=other LEDGER=$(mktemp -d -p $KIT); touch $LEDGER/go; {line})')
        self.terminal.suggestions = earlier  # its `wait` has just been run

    # -- the second act

    def end(self) -> None:
        story, terminal, outcome = self.story, self.terminal, self._outcome
        self._interfere()
        self._meet_fate()

        if story.has("run"):
            output = terminal.do("collect", RUN_STATUSES.get(story["fate"], 0))
            self.trace(output, outcome.finished if self._prints_output else [], may_have_others=True)
        elif story.has("follow"):
            self.trace(terminal.do("collect"), outcome.finished, may_have_others=True)
        elif story.has("early-wait"):
            terminal.do("collect", outcome.wait_status)
            self.follow_suggestions(outcome.wait_status)  # before a fault makes them out of date
        terminal.do("await_end $number")
        if story.has("later-job"):
            self._run_other_job("later-$name")

    def _interfere(self) -> None:
        terminal = self.terminal
        if self.story.has("requeue", "exec", "cancel-one"):
            wait_until(self._do_all_run, "all instances run", PATIENCE_S, pause_s=1)
        match self.story["meanwhile"]:
            case "requeue":
                starts = len(self.list_runs()) + self._width
                terminal.do(f"mesos-actor requeue $number; await {starts} began")
            case "update":
                terminal.do("mesos-actor update $number --time-limit 2h")
            case "exec":
                ledger = terminal.look(f"mesos-actor exec {name_instance(self, self.victim)} -- env")
                expect(terminal.variables["LEDGER"] in ledger, "that is the task of another job")
            case _:
                pass

    def _do_all_run(self) -> bool:
        """Whether the instances that a fault has stopped are back."""
        tasks = self.terminal.read_json("tasks $number")
        running = [task for task in tasks if is_own_task(task) and task["state"] == "RUNNING"]
        return len(running) >= self._width

    def _meet_fate(self) -> None:
        story, terminal = self.story, self.terminal
        if story.has("cancel"):
            terminal.do("interrupt" if story.has("run") else "mesos-actor cancel $number")
            return
        if story.has("cancel-one") and story.has("sbatch"):
            terminal.do("scancel ${number}" + ("" if story.has("one") else self.victim.replace("main.", "_")))
        elif story.has("cancel-one"):
            terminal.do(f"mesos-actor cancel {name_instance(self, self.victim)}")
        terminal.do("touch $LEDGER/go")

    # -- the third act

    def review(self) -> None:
        story, outcome = self.story, self._outcome
        Views(self, outcome).check(fetches=not story.has("after-repair"))
        if outcome.state != "finished" and not story.has("run"):
            finished_runs = [run for run in self.list_runs() if run.instance in outcome.finished]
            self._repair()
            runs = [run for run in self.list_runs() if run.instance in outcome.finished]
            expect(runs == finished_runs, f"finished work has run again: {runs}")

        if story.has("successor"):
            self.terminal.do("mesos-actor wait $(mesos-actor submit --after $number --cpus 0.1 -- true)")
        elif story.has("definition"):
            self._apply_definition()
        if story.has("cron"):
            self.terminal.do("mesos-actor cancel $name")
        elif story.has("owned"):
            self.terminal.do("mesos-actor cancel $other")

    def _repair(self) -> None:
        story, terminal = self.story, self.terminal
        terminal.do("touch $LEDGER/go")
        if story.has("sbatch"):  # as in Slurm, the rerun is a new job
            self.correct_code()
            terminal.assign("number", f"{self._find_suggested_rerun()} | grep -o '[0-9]*$'")
            terminal.do("mesos-actor wait $number")
            left = [instance for instance in self.instances if instance not in self._outcome.finished]
            self.trace(terminal.look("mesos-actor logs $number"), left)
            return

        if story.has("forgotten-package"):
            terminal.do(Submission(story, ("package",), starts_at_once=True).format_line(is_rerun=True))
        elif story.has("corrected", "history-only"):
            self.correct_code()
            terminal.do(Submission(story, starts_at_once=True).format_line(is_rerun=True))
        else:
            self._rerun_unchanged()
        Views(self, Outcome("finished", self.instances)).check()

    def _rerun_unchanged(self) -> None:
        """The cause of the failure was outside the job, and is gone."""
        story, terminal = self.story, self.terminal
        passed = ["WORD"] if story.has("variable") else []
        again = 'mesos-actor submit --again "$job"' + "".join(f" --env {name}" for name in passed)
        if story.has("all-variables"):
            again += " --env-all"
        if story.has("twice"):
            terminal.do(f"mesos-actor wait $({again})", 1)
        elif story.has("withdrawn"):
            terminal.do(f"held=$({again} --hold); mesos-actor cancel $held; await_end $held")
        terminal.do(f"rm $LEDGER/{self.victim}.*")

        if story.has("suggested"):
            terminal.do(self._find_suggested_rerun())
        elif story.has("from-python"):
            terminal.do(in_python(f"Jobs().find('$job').rerun(pass_env={passed})"))
        elif story.has("in-parts"):
            for instance in self.first_step[len(self._outcome.finished) :]:
                terminal.assign("part", f"{again} --indexes {instance.removeprefix('main.')} --mem 300MiB")
                if story.has("cron"):  # whose runs must not overlap
                    terminal.do("await_end $part")
        else:
            terminal.do(again)
        terminal.take_suggestions("--again")  # these were for the failure that is now repaired

    def _find_suggested_rerun(self) -> str:
        suggestions: list[str] = SUGGESTION.findall(self.terminal.look('mesos-actor show "$job"'))
        reruns = [line for line in suggestions if "--again" in line or "sbatch " in line]
        expect(reruns, "no rerun is suggested")
        return reruns[-1]

    def _apply_definition(self) -> None:
        terminal = self.terminal
        definition = terminal.do('mesos-actor show --definition "$job" | tee again.toml')
        terminal.do(": >$LEDGER/runs; : >$LEDGER/status")  # or `await` would end with the status of an early `wait`
        terminal.assign("copy", "mesos-actor apply again.toml")
        if "schedule = " in definition:
            terminal.do(f"rm -f $LEDGER/{self.victim}.*; mesos-actor cron trigger $name; await 1 began")
        elif "hold = true" in definition:
            terminal.do("mesos-actor release $copy")
        terminal.do("mesos-actor wait $copy")
        self.trace(terminal.look("mesos-actor logs $copy"), self.instances, may_have_others=True)
