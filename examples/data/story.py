"""Two teams share the cluster through a preemption, a drain, a power cut and a crash."""

import json
import time
from pathlib import Path
from typing import NamedTuple

import picture
import results
from hosts import MIN_AGE_S
from teams import Teams, check, say, wait_until

SPARK_PARTS = 140
EXECUTORS = 4
"""Of 2 cpus each. They fill the cluster."""
FAIR_TASKS = 4
"""With so many tasks of the batch, `web` has 5.1 cpus and `ads` 5."""
ARCHIVED_FILES = 8
MAX_GRACE_S = 30


class Outage(NamedTuple):
    host: str
    since_s: float


class Story:
    def __init__(self, teams: Teams) -> None:
        self._teams = teams
        self._alice = teams.alice
        self._wendy = teams.wendy
        self._directory = teams.directory
        self._orders = results.Orders(teams.directory)
        self._marks: list[picture.Mark] = []

    def play(self, picture_path: Path) -> None:
        """Exits if a result is wrong."""
        self._start_services()

        job = self._alice.type(f"{results.SPARK_SUBMIT} --max-executors {EXECUTORS} sum_clicks.py {SPARK_PARTS}")
        wait_until(
            lambda: len(results.count_tasks_by_executor(self._directory)) >= EXECUTORS, "Spark fills the cluster"
        )
        self._claim_fair_share()
        self._drain_an_executor()
        self._wendy.type("mesos-actor kill weed.0 && mesos-actor kill filer.0")
        self._alice.type(f"mesos-actor wait {job}")
        results.check_sums(self._alice, job, SPARK_PARTS)
        results.check_nothing_ran_again(self._directory, least_departures=3)

        outage = self._cut_power()
        self._crash_jobmanager()
        self._orders.stop()
        self._wait_for_flink()
        self._orders.check_numbers()
        check(not self._alice.running("executors"), "Spark's executors have ended with their driver")

        tasks = self._teams.operator.history()
        for task in tasks:
            if task["hostname"] == outage.host and not task["ended_us"]:  # the cluster cannot know of its end
                task["ended_us"] = outage.since_s * 1e6
        picture.draw([picture.Panel("", tasks, time.time(), self._marks)], picture_path)

    def _mark(self, text: str) -> None:
        self._marks.append(picture.Mark(time.time(), text))

    def _start_services(self) -> None:
        self._orders.start()
        self._wendy.type("mesos-actor secret set s3-key < s3-key")
        self._wendy.type("mesos-actor apply --role web/flink flink.toml")
        self._wendy.type("mesos-actor apply --role web/store store.toml --wait")
        self._use_store("create")
        self._wait_for_flink()

    def _use_store(self, verb: str) -> str:
        address = self._wendy.rows("endpoints s3")[0]["address"]
        login = f"AWS_ENDPOINT_URL=http://{address} AWS_ACCESS_KEY_ID=lake AWS_SECRET_ACCESS_KEY=$(cat s3-key)"
        return self._wendy.run(f"{login} python3 archive.py {verb}")

    def _wait_for_flink(self, further_orders: int = 0) -> None:
        count = self._orders.sent + further_orders
        wait_until(lambda: self._orders.are_numbered(count), f"Flink has committed {count} orders")

    def _claim_fair_share(self) -> None:
        self._mark("web submits\na batch")
        demand_s = time.time()
        self._wendy.type("mesos-actor apply --role web/batch archive.toml")
        self._wendy.type("mesos-actor wait archive")

        tasks = self._wendy.history("upload")
        starts_s = sorted(task["started_us"] / 1e6 for task in tasks)
        most_cpus = max(picture.count_cpus(tasks, at_s) for at_s in starts_s)
        check(most_cpus == FAIR_TASKS, f"Spark yielded {most_cpus:g} of its executors' {2 * EXECUTORS} cpus")

        fair_s = [at_s for at_s in starts_s if picture.count_cpus(tasks, at_s) >= FAIR_TASKS]
        waited_s = fair_s[0] - demand_s
        check(waited_s <= MIN_AGE_S + MAX_GRACE_S + 10, f"web had its fair share {waited_s:.1f} s after it asked")

    def _drain_an_executor(self) -> None:
        oldest = min(self._alice.running("executors"), key=lambda task: task["launched_us"])
        host = oldest["hostname"]
        self._mark(f"{host} is\ndrained")
        self._teams.operator.type(f"mesos-actor drain {host} --watch")
        self._teams.operator.type(f"mesos-actor uncordon {host}")

    def _cut_power(self) -> Outage:
        self._wait_for_flink()
        storing_hosts = {task["hostname"] for task in self._wendy.running("blobs")}
        streaming_hosts = {task["hostname"] for task in self._wendy.running("taskmanager")}
        host = min(storing_hosts & streaming_hosts)
        say(f"{host}, with a TaskManager and a third of the store, loses power")
        self._mark(f"{host} loses\npower")
        self._teams.hosts.switch_off(host)
        outage = Outage(host, time.time())
        self._wait_for_flink(further_orders=results.ORDERS_PER_FILE)

        names = [f"{number}.csv" for number in range(ARCHIVED_FILES)]
        expected = {name: (self._directory / "orders" / name).read_text() for name in names}
        check(json.loads(self._use_store("read")) == expected, f"the batch's {len(names)} objects, read without {host}")
        return outage

    def _crash_jobmanager(self) -> None:
        self._mark("JobManager\nis killed")
        self._wendy.type("mesos-actor kill --grace 0s jobmanager.0")
        self._wait_for_flink(further_orders=5 * results.ORDERS_PER_FILE)
