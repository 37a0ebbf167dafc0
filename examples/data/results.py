"""What goes into Spark and Flink, and what must come out."""

import json
import threading
from collections import Counter
from pathlib import Path

from teams import Person, Row, check

PRODUCTS = 10
ORDERS_PER_FILE = 200
SPARK_SUBMIT = "mesos-actor-spark-submit --detach --role ads/spark --properties-file spark.conf"
SPARK_SUBMIT += " --driver-constraint kind==steady"


class Orders(threading.Thread):
    """Writes a file of orders each second, for Flink."""

    def __init__(self, directory: Path) -> None:
        super().__init__(daemon=True)
        self.sent = 0
        self._directory = directory
        self._stopping = threading.Event()

    def run(self) -> None:
        while not self._stopping.wait(1):
            ids = range(self.sent, self.sent + ORDERS_PER_FILE)
            draft = self._directory / "orders" / ".draft"
            draft.write_text("".join(f"{order},{order % PRODUCTS}\n" for order in ids))
            draft.rename(draft.with_name(f"{self.sent // ORDERS_PER_FILE}.csv"))
            self.sent += ORDERS_PER_FILE

    def stop(self) -> None:
        self._stopping.set()
        self.join()

    def _committed_rows(self) -> list[list[int]]:
        lines = (line for path in self._directory.glob("numbered/part-*") for line in path.read_text().splitlines())
        return [[int(field) for field in line.split(",")] for line in lines]

    def are_numbered(self, count: int) -> bool:
        """Whether Flink has committed the first `count` orders."""
        return {order for order, _, _ in self._committed_rows()}.issuperset(range(count))

    def check_numbers(self) -> None:
        rows = self._committed_rows()
        ids = {order for order, _, _ in rows}
        lost = len(set(range(self.sent)) - ids)
        doubled = len(rows) - len(ids)
        expected = {(product, nth + 1) for product in range(PRODUCTS) for nth in range(self.sent // PRODUCTS)}
        misnumbered = len(expected - {(product, nth) for _, product, nth in rows})
        text = f"of Flink's {self.sent} rows, {lost} lost, {doubled} doubled, {misnumbered} misnumbered"
        check(lost == doubled == misnumbered == 0, text)


def check_sums(owner: Person, job: str, parts: int) -> None:
    printed = json.loads(owner.run(f"mesos-actor logs --stdout --tail 1 --job {job} driver.0"))
    expected = [[key, sum(range(key, 1000 * parts, 97))] for key in range(97)]
    wrong = sum(row not in printed for row in expected)
    check(printed == expected, f"of Spark's {len(printed)} rows, {wrong} wrong")


def read_spark_events(directory: Path, kind: str) -> list[Row]:
    """Return events of Spark's own log. Its last line may be incomplete."""
    lines = (line for path in directory.glob("spark-events/app-*") for line in path.read_text().split("\n")[:-1])
    return [event for event in map(json.loads, lines) if event["Event"] == f"SparkListener{kind}"]


def count_tasks_by_executor(directory: Path) -> Counter[str]:
    return Counter(event["Task Info"]["Executor ID"] for event in read_spark_events(directory, "TaskEnd"))


def check_nothing_ran_again(directory: Path, least_departures: int) -> None:
    stages = [event["Stage Info"] for event in read_spark_events(directory, "StageCompleted")]
    first_attempts = [stage for stage in stages if stage["Stage Attempt ID"] == 0]
    tasks = count_tasks_by_executor(directory)
    stages_again = len(stages) - len(first_attempts)
    tasks_again = tasks.total() - sum(stage["Number of Tasks"] for stage in first_attempts)

    # Only an executor that left before its output was read proves anything.
    removals = read_spark_events(directory, "ExecutorRemoved")
    early = {event["Executor ID"] for event in removals if event["Timestamp"] < stages[0]["Completion Time"]}
    departures = len(early & tasks.keys())
    text = f"{departures} executors left with shuffle data, and {stages_again} stages and {tasks_again} tasks ran again"
    check(departures >= least_departures and stages_again == tasks_again == 0, text)
