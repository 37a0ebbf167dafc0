"""A lab's day: ten members of two teams keep a year-old cluster full with every kind of work.

Results must be right, and the teams must get their shares. The sweeps are real trainings. The other tasks
mostly sleep or wait, since all hosts share this machine.
"""

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import msgspec

from mesos_actor.simulation.judge.record import (
    Problem,
    StatusAnswer,
)
from tests.rig.checks import Claim
from tests.rig.lab.data_platform import Platform
from tests.rig.lab.diary import Diary, Holding, Usage
from tests.rig.lab.guests import MapReduce, MesosFramework, Store, UvProject
from tests.rig.lab.layout import MEMBER_OF_BOTH, REMOTE_MEMBER, TEAMS
from tests.rig.lab.past import add_past, check_past
from tests.rig.lab.pool import open_pool, serve_pool
from tests.rig.lab.routines import ROUTINES, Shop, open_workplace, store_team_secrets
from tests.rig.lab.shares import Sample, judge_shares
from tests.rig.lab.sweeps import Sweeps
from tests.rig.lab.twin_runs import compare_with_home
from tests.rig.premises import HOST_CPUS, Premises
from tests.rig.work.routines import Routine, Routines

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE.parents[2] / "examples"
SAMPLE_S = 5
MIN_WEB_INSTANCES = 2
"""As in shop.toml. One more may be a replacement, and says nothing about scaling."""


def _fill_shared_directory(directory: Path) -> None:
    shutil.copytree(HERE / "files", directory, dirs_exist_ok=True)
    shutil.copy(EXAMPLES / "data/sum_clicks.py", directory)
    (directory / "nfs").mkdir()
    subprocess.run(["mpicc", "-o", "sum_ranks", "sum_ranks.c"], cwd=directory, check=True)


def _invite_guests(premises: Premises) -> list[Routine]:
    map_reduce = MapReduce(premises.members["dee"])
    framework = MesosFramework(premises.members["hal"])
    project = UvProject(premises.members["ada"])
    return [
        Routine("dee", "word-count", map_reduce.count_words, pause_s=60),
        Routine("hal", "pymesos", framework.run_tasks, pause_s=60),
        Routine("ada", "uv", project.run_batch, pause_s=30),
        Routine("ben", "twins", compare_with_home, pause_s=90),
    ]


class Day:
    def __init__(self, premises: Premises) -> None:
        self._premises = premises
        self._samples: list[Sample] = []
        self._usages: list[Usage] = []
        _fill_shared_directory(premises.shared)
        premises.operator.run("mesos-actor slurm install bin")
        self._sweeps = Sweeps(premises)
        add_past(premises)
        open_pool(premises)
        self._provider = premises.threads.submit(serve_pool, premises)

        self._shop = Shop(premises.members["finn"])
        self._shop.open()
        open_workplace(premises.members["cy"])
        store_team_secrets(premises.members[MEMBER_OF_BOTH])
        self._store = Store(premises.members["ivy"])
        self._platform = Platform(premises.members["ivy"])
        guests = [*_invite_guests(premises), Routine("ivy", "platform", self._platform.run_day, pause_s=120)]
        orders = Routine("finn", "orders", self._shop.place_order, pause_s=5, is_request=True)
        sweeps = Routine(REMOTE_MEMBER, "sweep", self._sweeps.run_sweep, pause_s=45)
        scans = Routine(REMOTE_MEMBER, "scan", self._sweeps.run_scan, pause_s=60)
        self._routines = Routines(premises, (*ROUTINES, *guests, orders, sweeps, scans))
        self._sampler = premises.threads.submit(self._sample_shares)

    def _sample_shares(self) -> None:
        operator = self._premises.operator
        while not self._premises.is_evening.wait(SAMPLE_S):
            shares = operator.rows("shares")
            cpus = {row["role"]: float(row["held"].get("cpus", 0)) for row in shares if not row["principal"]}
            waiting = {row["role"] for row in shares if row["waiting"]}
            do_all_wait = all(team.name in waiting for team in TEAMS)

            total_cpus = HOST_CPUS * sum("unreachable" not in row["state"] for row in operator.rows("agents"))
            self._samples.append(Sample(self._premises.now_s(), total_cpus, cpus, do_all_wait))
            self._note_usage(total_cpus)

            status = operator.attempt("mesos-actor status --json --timeout 3m")  # which fails if there are problems
            problems = msgspec.convert(json.loads(status.stdout)["problems"], tuple[Problem, ...])
            self._premises.record.answers.append(StatusAnswer(self._premises.now_s(), problems))

    def _note_usage(self, total_cpus: float) -> None:
        """A member may run several frameworks, so the picture needs the cpus of each job."""
        jobs = (row for row in self._premises.operator.rows("jobs") if "cpus" in row.get("used", ()))
        holdings = [Holding(row["roles"][0], row["name"], float(row["used"]["cpus"])) for row in jobs]
        self._usages.append(Usage(self._premises.now_s(), total_cpus, holdings))

    def finish(self) -> Iterator[Claim]:
        from tests.rig.lab.picture import draw  # only the day's environment has matplotlib

        premises = self._premises
        yield from self._routines.finish()
        self._sampler.result()
        diary = Diary(self._usages, self._routines.outcomes, premises.marks)
        (premises.shared / "results/diary.json").write_bytes(msgspec.json.encode(diary))

        self._platform.close()
        yield from self._store.finish()
        yield from self._sweeps.finish()
        yield from check_past(premises)
        if self._provider.done():  # before the run is over, only an error ends it
            self._provider.result()
        draw(diary, premises.shared / "results/day.png")

        lost_orders = self._shop.count_lost_orders()
        instances = sorted(self._shop.instances_seen)
        yield from judge_shares(self._samples)
        yield Claim(lost_orders == 0, f"{lost_orders} orders lost")
        yield Claim(instances[-1] > MIN_WEB_INSTANCES + 1, f"{instances[0]} to {instances[-1]} web instances")
        yield Claim(bool(premises.rented_names), f"{len(premises.rented_names)} hosts rented")
