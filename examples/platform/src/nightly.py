"""The steps of the nightly run. Each writes into `out`, and finds the files of the step before it in `from`."""

import json
import os
import sys
from collections import Counter
from datetime import datetime, timedelta
from pathlib import Path

from stores import sql

PARTS = 3
"""As many as the step `sum` has instances."""
DAY = datetime.fromisoformat(os.environ["MESOS_ACTOR_SCHEDULED_TIME"]).date() - timedelta(days=1)


def extract() -> None:
    sales = sql(f"SELECT product, cents FROM sales WHERE day = '{DAY}'")
    for part in range(PARTS):
        Path(f"out/{part}.json").write_text(json.dumps(sales[part::PARTS]))


def add_up() -> None:
    totals = Counter[str]()
    for product, cents in json.loads(Path(f"from/extract/0/{os.environ['MESOS_ACTOR_INDEX']}.json").read_text()):
        totals[product] += int(cents)
    Path("out/totals.json").write_text(json.dumps(totals))


def load() -> None:
    totals = Counter[str]()
    for path in Path("from/sum").glob("*/totals.json"):
        totals.update(json.loads(path.read_text()))

    # The day is replaced as a whole, so a run may be repeated.
    rows = ((DAY, product, cents) for product, cents in totals.items())
    sql(f"DELETE FROM totals WHERE day = '{DAY}'", "COPY totals FROM STDIN (FORMAT csv)", rows=rows)


{"extract": extract, "sum": add_up, "load": load}[sys.argv[1]]()
