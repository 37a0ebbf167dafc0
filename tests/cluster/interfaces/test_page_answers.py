"""The web page in a real browser gives the answers of the commands. All tests look at one cluster."""

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from tests.cluster.interfaces.tabs import shows
from tests.cluster.real_cluster import LIMIT_S, Cluster, until

SMALL = ("--cpus", "0.1", "--mem", "32")


class Office:
    """Ann of `ads` is at the team's limit of cpus with a reservation, and at its limit of licences. Lea is of `lab`.

    The host h1 runs everything. h3 drains, and the agents of h2 and h10 are dead.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.numbers: dict[str, str] = {}
        self.pages: dict[str, Any] = {}
        cluster.start_master(env={"MESOS_ACTOR_HTTP": "on"})
        cluster.start_agent("h3", resources="cpus:2;mem:64")
        lost = [cluster.start_agent(name, resources="cpus:1;mem:16") for name in ("h10", "h2")]
        cluster.start_agent("h1", resources="cpus:8;mem:2048;licenses:6")
        for name, role in (("ann", "ads"), ("lea", "lab")):
            cluster.ok("access", "set", name, "--roles", role, "--users", ":agent")
            cluster.ok("join", cluster.ok("invite", "user", name).split()[-1], *self.key_of(name))
        cluster.ok("access", "set", "eve", "--rights", "view")
        self.secrets = {name: cluster.ok("init", "--http", name).strip() for name in ("cluster", "ann", "eve")}
        self.own_page = cluster.spawn_cli("page", "--port", "0", *self.key_of("lea"))
        for agent in lost:
            agent.kill()

        self._apply("pinned", "h3", shell="sleep 9000")
        cluster.until_task("pinned.0.1", "RUNNING")
        cluster.ok("drain", "h3", "--deadline", "2h")
        self._add_ended_work()
        self._add_live_work()

    def key_of(self, name: str) -> tuple[str, ...]:
        return ("--key-dir", str(self.cluster.file(name)))

    def _submit(self, name: str, *words: str, user: str = "ann") -> None:
        key = () if user == "cluster" else self.key_of(user)
        self.numbers[name] = self.cluster.ok("submit", "--name", name, *key, *words).strip()

    def _apply(self, name: str, host: str, *options: str, **keys: object) -> None:
        spec = {"name": name, "cpus": 0.1, "mem": 32, "constraints": [f"hostname=={host}"], **keys}
        self.cluster.ok("service", "apply", self.cluster.write_file(f"{name}.json", json.dumps(spec)), *options)

    def _add_ended_work(self) -> None:
        cluster = self.cluster
        as_ann = self.key_of("ann")
        cron_job = {"name": "tick", "schedule": "0 3 29 2 *", "task": [{"name": "t", "shell": "exit 7", "mem": 32}]}
        cluster.ok("cron", "apply", cluster.write_file("tick.json", json.dumps(cron_job)), *as_ann)
        cluster.ok("cron", "trigger", "tick", *as_ann)

        script = 'if [ -n "$MENDED" ]; then echo second; else echo first; [ {} != Ärger ]; fi'
        sweep = (*SMALL, "--shell", "--each", "--", script, ":::", "Ärger", "calm")
        self._submit("sweep", *sweep)
        assert cluster.cli("wait", "sweep", *as_ann).status == 1
        again = ("--name", "sweep", "--again", self.numbers["sweep"], "--env", "MENDED=1")
        self.numbers["rerun"] = cluster.ok("submit", *as_ann, *again, *sweep).strip()
        cluster.ok("wait", "sweep", *as_ann)
        until(lambda: len(cluster.json("jobs", "--state", "failed")) == 2, "the cron job's run has failed")

    def _add_live_work(self) -> None:
        cluster = self.cluster
        solver = {"name": "t", "shell": "sleep 9000", "cpus": 2.5, "mem": 32, "custom_resources": {"licenses": 3}}
        path = cluster.write_file("solver.json", json.dumps({"name": "solver", "task": [solver]}))
        self.numbers["solver"] = cluster.ok("submit", path, *self.key_of("ann")).strip()
        # `status` fails once the dead agents have been away for some seconds.
        until(lambda: json.loads(cluster.cli("status", "--json").out)["used"].get("licenses"), "the solver runs")
        cluster.ok("reservation", "add", "h1", "cpus:1.5", "--role", "ads")
        cluster.ok("quota", "set", "ads", "--limit", "cpus:4,licenses:3", "--each-user", "cpus:2.5")

        self._submit("more", "--cpus", "2", "--mem", "32", "--", "true")
        self._submit("tonight", *SMALL, "--start-at", "in 2h", "--", "true")
        self._submit("first", *SMALL, "--hold", "--", "true")
        self._submit("second", *SMALL, "--after", self.numbers["first"], "--", "true")
        for role in ("web", "web/api", "webshop"):
            self._submit(role.replace("/", "-"), *SMALL, "--role", role, "--", "sleep", "9000", user="cluster")

        self._apply("shop", "h1", "--wait", shell="sleep 9000 # good")
        self._apply("shop", "h1", shell="sleep 9000 # bad", readiness_check={"shell": "false"})
        until(lambda: len(cluster.rows("tasks", framework_name="shop", state="RUNNING")) == 2, "the bad version runs")
        cluster.ok("service", "rollback", "shop")

    def open(self, user: str, address: str) -> Any:
        page = self.pages[user]
        page.evaluate("address => location.hash = address", address)
        return page

    def run(self, *words: str) -> str:
        """Run a command in a process of its own, because Playwright runs an event loop in this thread."""
        return self.cluster.spawn_cli(*words).ended().out


@pytest.fixture(scope="module")
def office(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Office]:
    api = pytest.importorskip("playwright.sync_api", reason="the extra `dev` has it")
    chromium = shutil.which("chromium") or pytest.skip("needs chromium, which scripts/test --all installs")
    cluster = Cluster(tmp_path_factory.mktemp("office") / "cluster", cluster_keys)
    errors = []
    try:
        office = Office(cluster)
        with api.sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium) as browser:
            for user in ("cluster", "ann", "lea"):
                credentials = None if user == "lea" else {"username": user, "password": office.secrets[user]}
                page = office.pages[user] = browser.new_page(http_credentials=credentials)
                page.set_default_timeout(LIMIT_S * 1_000)
                page.on("pageerror", lambda error: errors.append(error.stack))
                own = user == "lea" and until(office.own_page.out, "the page's address").strip()
                page.goto(own or f"http://{cluster.masters}/page/")
            yield office
    finally:
        cluster.close()
    assert errors == []


def test_roles_has_the_use_beside_each_limit_whichever_resource_is_chosen(office: Office) -> None:
    page = office.open("ann", "#/roles")
    shows(page, "ads 4 of 4 cpus: 4 of 4, at the limit")

    page.get_by_role("button", name="Memory").click()
    shows(page, "ads 32 MiB cpus: 4 of 4, at the limit licenses: 3 of 3, at the limit")
    shows(page, "cpus: 2.5 ann cpus: 2.5 of 2.5, at the limit")


def test_the_totals_are_those_of_status_for_another_team_and_without_dead_hosts(office: Office) -> None:
    page = office.open("lea", "#/roles")

    shows(page, "3 of 10 CPUs in use")
    shows(page, "Who holds licenses 3 of 6")
    assert "solver" not in page.inner_text("main")


def test_jobs_lists_a_failed_cron_run_and_explains_a_wrong_filter(office: Office) -> None:
    page = office.open("ann", "#/jobs?q=owner:ann+state:failed")
    rows = page.get_by_role("table", name="Jobs")
    shows(rows, r"sweep \d+ batch failed rerun as job")
    shows(rows, r"tick [-+:\s\d]+ batch failed")
    assert rows.get_attribute("aria-rowcount") == "3"

    page.locator(".filter").fill("user:ann")
    shows(page, 'no key "user"; its keys are owner, state')
    page.locator(".filter").fill("state:tired")
    shows(page, "give one of waiting, running")


def test_a_job_that_holds_back_says_why_also_in_the_queue(office: Office) -> None:
    later = r"starts later: at .+, in (1 h 5\d|2 h 0) min"
    after = f"waits for job {office.numbers['first']}"
    for address in ("#/queue", "#/jobs?q=owner:ann"):
        page = office.open("ann", address)
        page.get_by_role("heading", name=address[2:6].capitalize()).first.wait_for()
        for reason in (later, "held", after):
            shows(page, reason)

    shows(office.open("ann", "#/jobs/more"), "role 'ads' consumes cpus:4 of its limit of 4")


def test_a_hosts_page_has_its_drain_and_the_problem_that_it_shares(office: Office) -> None:
    page = office.open("cluster", "#/hosts/h3")
    shows(page, r"Deadline .*, in (1 h 5\d|2 h 0) min Waits for 1 of pinned: \w+")

    for name, other in (("h2", "h10"), ("h10", "h2")):
        shows(office.open("cluster", f"#/hosts/{name}"), rf"2 hosts are (disconnected|unreachable).*{name}, {other}\.")


def test_the_search_finds_a_running_job_by_its_number(office: Office) -> None:
    page = office.open("ann", "#/")
    page.locator("#search").fill(office.numbers["solver"])

    shows(page.locator("#found li").first, f"solver job {office.numbers['solver']}, running")
    page.keyboard.press("Escape")


def test_a_service_has_its_old_command_after_a_rollback_for_those_who_may_read_it(office: Office) -> None:
    page = office.open("cluster", "#/jobs/shop")
    shows(page.get_by_role("region", name="Report"), "Command sleep 9000 # good")

    job_id = json.loads(office.run("show", "shop", "--json"))["job"]["framework_id"]
    url = f"http://{office.cluster.masters}/page/read?what=report&id={job_id}"
    with urlopen(Request(url, headers={"Authorization": f"Bearer {office.secrets['eve']}"}), timeout=LIMIT_S) as answer:
        report = json.load(answer)["report"]
    assert report["name"] == "shop"
    assert "sleep" not in str(report)


def test_a_first_attempt_tells_of_its_rerun_and_keeps_its_own_output(office: Office) -> None:
    rerun = office.numbers["rerun"]
    page = office.open("ann", f"#/jobs/{office.numbers['sweep']}")
    shows(page.locator(".title"), f"finished with its rerun, job {rerun}")
    shows(page, "2 of 2 finished")

    tasks = page.get_by_role("region", name="Tasks of the job")
    tasks.get_by_role("searchbox").fill("äRGER")
    tasks.locator("[aria-rowcount='2']").wait_for()
    shows(tasks, rf"failed\s*rerun in job {rerun}, finished there")

    tasks.get_by_role("link", name="sweep.0").click()
    line = page.locator(".command code", has_text="mesos-actor logs sweep").inner_text()
    assert office.run(*shlex.split(line.partition("mesos-actor ")[2])) == "first\n"


def test_events_are_found_by_the_words_that_they_are_shown_in(office: Office) -> None:
    page = office.open("cluster", "#/events?q=lost+the+connection")
    shows(page, "lost the connection")
    assert "joined" not in page.inner_text("main")

    page.locator(".filter").fill("quota set")
    shows(page, "role ads, limits cpus:4; licenses:3, for each user cpus:2.5")


def test_a_kill_from_the_page_is_told_with_its_author(office: Office) -> None:
    page = office.open("cluster", "#/tasks/webshop/webshop.0")
    page.get_by_role("button", name="Kill", exact=True).click()
    page.locator("#confirm .confirm").click()
    page.get_by_text("killing webshop.0").wait_for()

    shows(office.open("cluster", "#/jobs/webshop"), "by a kill at the request of cluster")


def test_the_dialog_of_a_cancellation_names_the_job_that_waits(office: Office) -> None:
    page = office.open("ann", "#/jobs/first")
    page.route("**/read?what=dependents*", lambda route: route.abort())
    page.reload()
    page.get_by_role("button", name="Cancel").click()
    shows(page.locator("#effect"), "Whether other jobs wait for it is not known")

    page.unroute("**/read?what=dependents*")
    shows(page, "Awaited by second")
    shows(page.locator("#effect"), rf"None of its tasks runs.* awaited by second \({office.numbers['second']}\)")
    page.keyboard.press("Escape")


def test_only_an_operators_overview_names_the_users_of_other_teams(office: Office) -> None:
    page = office.open("cluster", "#/")
    shows(page, "The tasks of ann, lea can")
    assert page.locator(".card h2 a").all_inner_texts() == ["h1", "h2", "h3", "h10"]

    page = office.open("ann", "#/")
    shows(page, "2 hosts are")
    assert not re.search(r"\blea\b", page.inner_text("main"))


def test_the_link_of_a_role_lists_the_roles_below_it_and_no_namesake(office: Office) -> None:
    page = office.open("cluster", "#/roles")
    page.get_by_role("region", name="Roles").get_by_role("link", name="web", exact=True).click()

    tasks = page.get_by_role("table", name="Tasks")
    shows(tasks, "web-api")
    assert tasks.get_attribute("aria-rowcount") == "3"
