"""Plays stories in waves. The stories of a wave run side by side on one cluster, and share a fault."""

import itertools
import json
from collections.abc import Iterator, Sequence
from pathlib import Path

from mesos_actor.runtime.local_processes import QUICK
from tests.rig.checks import Claim, check_cluster, claim_none
from tests.rig.premises import Layout, Premises
from tests.rig.user.batches import BatchPlot
from tests.rig.user.faults import FAULTS, REGISTRY_BYTES, Fault
from tests.rig.user.office import Office
from tests.rig.user.plot import Plot
from tests.rig.user.programs import PythonPlot, ServicePlot
from tests.rig.user.stories import WAVE_SIZE, Story, list_pairs
from tests.rig.user.terminal import Surprise

LAYOUT = Layout(
    agents=2,
    agent_options=("--resources", "cpus:32;mem:64GiB;disk:16GiB;licenses:100", "--volume-roots", "/var/cache"),
    favours_masters=True,
    variables=QUICK | {"MESOS_ACTOR_MASTER_MAX_REGISTRY_BYTES_PER_PRINCIPAL": str(REGISTRY_BYTES)},
)
PLOTS: dict[str, type[Plot]] = {"service": ServicePlot, "calls": PythonPlot, "actors": PythonPlot}
SIGNS_OF_LOAD = ("slow_handler",)
"""Warnings that tell the truth about a busy machine."""


class Logs:
    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        self._lines_read: dict[str, int] = {}

    def read_new(self, *levels: str) -> Iterator[str]:
        """Yield the lines of these levels that the daemons have logged since the last call."""
        for node in self._premises.nodes:
            *lines, _ = node.host.log.read_text().split("\n")
            for line in lines[self._lines_read.get(node.name, 0) :]:
                row = json.loads(line) if line.startswith("{") else {}
                if row.get("level") in levels and row["event"] not in SIGNS_OF_LOAD:
                    yield f"{node.name}: {line}"
            self._lines_read[node.name] = len(lines)


def _split_into_waves(stories: Sequence[Story]) -> Iterator[list[Story]]:
    for _, alike in itertools.groupby(stories, lambda story: story["fault"]):
        while wave := list(itertools.islice(alike, WAVE_SIZE)):
            yield wave


def _play_wave(premises: Premises, office: Office, plots: list[Plot], fault: Fault | None) -> list[Claim]:
    """Return a claim for each story that has failed."""
    failures: dict[Plot, Claim] = {}

    def play_act(plot: Plot, act: str) -> None:
        try:
            getattr(plot, act)()
        except (Surprise, TimeoutError) as error:
            title = f"{plot.label}, --story {plot.story}"
            premises.say(f"{title}: {error}")
            failures[plot] = Claim(holds=False, text=f"{title}\n{plot.terminal.format_script(str(error))}\n")
            office.attempt(f"mesos-actor cancel '{plot.terminal.variables['name']}'")

    for act in ("prepare", "begin", "end", "review"):
        left = [plot for plot in plots if plot not in failures]
        if fault and fault.before == act:
            fault.strike(premises, office)
            for plot in left:
                plot.terminal.comment(fault.text)
        for playing in [premises.threads.submit(play_act, plot, act) for plot in left]:
            playing.result()
    return list(failures.values())


def play_stories(premises: Premises, stories: Sequence[Story], output: Path) -> Iterator[Claim]:
    premises.set_up()
    office = Office(premises)
    logs = Logs(premises)
    alarms = list(logs.read_new("warning", "error"))
    labels = (f"story{number:03}" for number in itertools.count(1))
    passed = 0

    for wave in _split_into_waves(stories):
        premises.say(f"{len(wave)} stories: {wave[0]['fault']}")
        fault = FAULTS.get(wave[0]["fault"])
        plots = [PLOTS.get(story["front_end"], BatchPlot)(story, next(labels), office, output) for story in wave]
        failures = _play_wave(premises, office, plots, fault)
        passed += len(wave) - len(failures)
        yield from failures
        alarms += logs.read_new("error") if fault and fault.may_warn else logs.read_new("warning", "error")

    pairs = {pair for story in stories for pair in list_pairs(story.choices.values())}
    yield Claim(passed == len(stories), f"{passed} of {len(stories)} stories passed, with {len(pairs)} pairs of values")
    yield claim_none("warnings without a cause in the daemons' logs", alarms)
    yield from check_cluster(premises)
