"""examples/platform, deployed from its folder again and again. Each round sells on a new day, and sums that day up."""

import json
import shutil
from datetime import date, timedelta

from mesos_actor.protocol.messages.jobs import KIND_LABEL
from tests.cluster.separate_hosts import wait_until
from tests.rig.lab.layout import STEADY_HOST
from tests.rig.premises import LONGEST_JOB_S, Person
from tests.structure.sources import ROOT

CENTS = {1, 20, 300, 4_000}
CURL = "curl --fail --silent --max-time 10 --retry 60 --retry-delay 3 --retry-all-errors"
"""It outlasts an outage of all links."""


class Platform:
    def __init__(self, owner: Person) -> None:
        self._owner = owner
        self._role = f"{owner.role}/platform"  # `--prune` must spare the team's other services
        self._day = date(2026, 1, 1)

        folder = owner.host.disk / "platform"
        shutil.copytree(ROOT / "examples/platform", folder)
        # A store on the host that is lost for good would have to be restored by hand.
        stores = folder / "jobs/10-stores.toml"
        pinned = f'[[service]]\nconstraints = ["hostname=={STEADY_HOST}"]'
        stores.write_text(stores.read_text().replace("[[service]]", pinned))
        owner.run(
            f"head -c 18 /dev/urandom | sha256sum | head -c 32 | mesos-actor secret set password --role {self._role}"
        )
        self._deploy()

    def _deploy(self) -> None:
        self._owner.run(
            f"cd ~/platform; mesos-actor apply jobs --role {self._role} --var servers=1 --prune --timeout 3m"
        )

    def _job(self, name: str) -> str:
        """Return the number of the platform's service or cron job with this name, which a cron job's runs have too."""
        lasting = (row for row in self._owner.rows("jobs") if row["labels"].get(KIND_LABEL) in ("service", "cron"))
        (job,) = (row for row in lasting if row["name"] == name and row["roles"] == [self._role])
        return str(job["number"])

    def _ask_api(self, options: str = "") -> str:
        listing = f"endpoints {self._job('api')}"
        wait_until(lambda: self._owner.rows(listing), "the API is ready", LONGEST_JOB_S, pause_s=2)
        return self._owner.run(f"{CURL} {options} {self._owner.rows(listing)[0]['address']}")

    def _stored_cents(self) -> list[int]:
        query = f"psql -XAt -c \"SELECT cents FROM sales WHERE day = '{self._day}'\""
        line = f"mesos-actor exec --timeout 3m {self._job('db')} -- {query}"
        # An incident may have stopped the database, and then no output does not mean no sales.
        patiently = f"until rows=$({line}); do sleep 3; done; echo $rows"
        return list(map(int, self._owner.run(patiently).split()))

    def run_day(self, _member: Person, _name: str) -> None:
        self._day += timedelta(days=1)
        self._deploy()
        for cents in CENTS:
            sale = json.dumps({"day": str(self._day), "product": "tea", "cents": cents})
            self._ask_api(f"--data '{sale}'")
        wait_until(lambda: set(self._stored_cents()) == CENTS, "the sales are stored", LONGEST_JOB_S, pause_s=3)

        night = self._day + timedelta(days=1)
        self._owner.run(f"mesos-actor cron backfill {self._job('nightly')} {night} --wait --timeout 3m")
        # A sale whose answer was lost has been sent twice, so the database says what the total is.
        totals = json.loads(self._ask_api())
        assert totals[-1] == [str(self._day), "tea", sum(self._stored_cents())], totals

    def close(self) -> None:
        """The judge learns from the history which capacity the services took, and that needs their ends."""
        for name in ("nightly", "consumer", "api", "stream", "db"):
            self._owner.run(f"mesos-actor cancel {self._job(name)} --timeout 3m")
