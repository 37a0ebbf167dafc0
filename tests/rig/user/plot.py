"""What the plots of all front ends share: a folder with code, and a ledger that says what has really run."""

import abc
import random
import re
import shlex
from pathlib import Path
from typing import NamedTuple

from tests.rig.user.front_ends import Submission
from tests.rig.user.office import Office
from tests.rig.user.stories import Story
from tests.rig.user.terminal import Terminal, expect

INDEXES = {"one": [0], "array": [2, 5, 8], "gang": [0, 1], "steps": [0, 1]}
ERROR = "ValueError: bad input"


class Run(NamedTuple):
    """One execution of kit/task.sh."""

    instance: str
    word: str
    status: str
    """The exit status, or `began` if the run has not ended by itself."""


class Plot(abc.ABC):
    """A story in three acts, between which faults occur. Each act raises Surprise at the first thing that is wrong."""

    def __init__(self, story: Story, label: str, office: Office, output: Path) -> None:
        self.story = story
        self.label = label
        self.office = office
        self.rng = random.Random(str(story))
        self.is_shared = story.has("shared-folder", "sbatch")
        place = office.kit if self.is_shared else office.laptop.home
        self.terminal = Terminal(office, place / label, output / f"{label}.txt")

        indexes = [0] if story.has("service") else INDEXES.get(story["shape"], [0, 1, 2])
        self.first_step = [f"main.{index}" for index in indexes]
        self.instances = self.first_step + (["sum.0"] if story.has("steps") else [])
        self.victim = self.first_step[-1]
        """The instance that meets the story's fate."""

    @abc.abstractmethod
    def begin(self) -> None:
        """Submit the work, and wait until it runs."""

    @abc.abstractmethod
    def end(self) -> None:
        """Let the work meet its fate."""

    @abc.abstractmethod
    def review(self) -> None:
        """Read the results, and repair what has failed."""

    def prepare(self) -> None:
        story, terminal = self.story, self.terminal
        suffix = {"dotted-name": "-lr0.1", "spaced-name": " final"}.get(story["name"], "")
        terminal.comment(f"in an empty folder that the hosts {'share' if self.is_shared else 'do not see'}")
        terminal.define("name", self.label + suffix)
        terminal.define("group", self.label)
        terminal.assign("LEDGER", "mktemp -d -p $KIT")
        terminal.do("mkdir src; cp $KIT/task.sh src; cp $KIT/task.sh $KIT/requirements.txt $KIT/remote.py .")
        terminal.do(f"touch $LEDGER/runs $LEDGER/{self.victim}.{story['fate']}")
        if story.has("large-script"):
            terminal.do('echo "# $(head -c 300000 /dev/urandom | base64 -w0)" >>task.sh')
        self._pack_code()
        for value in Submission(story).values:
            if value.proof:
                terminal.do(f"echo {shlex.quote(value.proof)} >>$LEDGER/proof")

    def let_teammate_use_the_name(self) -> None:
        if self.story.has("teammate"):
            line = (
                "as carol mesos-actor submit --name \"$name\" --cpus 0.1 --shell -- 'echo done-by_carol | tee result'"
            )
            self.terminal.do(f"as carol mesos-actor wait $({line})")

    def correct_code(self) -> None:
        self.terminal.do("sed -i s/is_corrected=false/is_corrected=true/ task.sh src/task.sh")
        self._pack_code()

    def _pack_code(self) -> None:
        if self.story.has("archive"):
            self.terminal.do("tar czf src.tgz src")

    def follow_suggestions(self, wait_status: int = 0) -> None:
        """Run each command that was suggested. A rerun is only tried here, and made by the repair `suggested`."""
        while self.terminal.suggestions:
            line = self.terminal.suggestions.pop(0)
            if line.startswith("mesos-actor cron trigger "):
                continue  # the story has begun with this command, and a second run would take the name
            if line not in self.office.followed:
                self.office.followed.add(line)
                trial = line.replace(" --again ", " --dry-run --again ").replace("sbatch ", "sbatch --test-only ")
                self.terminal.look(f"{trial}  # as suggested", wait_status if " wait " in line else 0)

    # -- the truth

    def list_runs(self) -> list[Run]:
        lines = Path(self.terminal.variables["LEDGER"], "runs").read_text().splitlines()
        runs = (Run(*line.split()) for line in lines)
        return list({run.word: run for run in runs}.values())

    def trace(self, text: str, instances: list[str], *, may_have_others: bool = False) -> None:
        """Check that a text has the results of these instances' last runs, once each, and nothing of another job.

        With `may_have_others`, the text may also have the words of this job's other runs.
        """
        runs = self.list_runs()
        last = {run.instance: run for run in runs}
        for instance in instances:
            expect(instance in last and last[instance].status == "0", f"{instance} has not succeeded: {runs}")
            result = f"done-{last[instance].word}"
            expect(text.count(result) == 1, f"{instance} has written {result}, which should be here once")

        allowed = runs if may_have_others else [last[instance] for instance in instances]
        foreign = set(re.findall(r"(?:done|half|note)-(\w{8})", text)) - {run.word for run in allowed}
        expect(not foreign, f"the words {sorted(foreign)} are those of other runs")
