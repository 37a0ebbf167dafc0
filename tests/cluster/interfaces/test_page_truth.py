"""The web page says nothing false, and can be read at any width. All tests share one browser and one cluster."""

import contextlib
import json
import re
import shlex
import signal
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.interfaces.tabs import IS_READABLE, chromium, go_to, new_tab, shows, status_with, typed
from tests.cluster.real_cluster import Cluster, until

TINY = {"cpus": 0.1, "mem": 16}
SMALL = ("--cpus", "0.1", "--mem", "16", "--constraint", "hostname==h1")
LONG_NAME = "imagenet-resnet50-learning-rates-with-warmup-and-cosine-decay3"
DAYS = [f"{datetime.now(UTC) - timedelta(days=ago):%Y-%m-%d}" for ago in (5, 4, 3)]
TOKYO_HOUR = (datetime.now(UTC).hour + 9 + 12) % 24
"""Half a day away, so that no scheduled run comes during the tests."""
ERRORS = """case {} in
    ?) echo "ValueError: no loss" >&2; exit 1;;
    1?) echo "KeyError: 'label'" >&2; exit 2;;
esac"""
WIDTHS = [360, 600, 1100, 1280]


def apply(cluster: Cluster, kind: str, **spec: object) -> None:
    typed(cluster, kind, "apply", cluster.write_file(f"{spec['name']}.json", json.dumps(spec)))


def add_cron_job(cluster: Cluster, name: str, shell: str) -> None:
    task = {"name": "step", "shell": shell, "constraints": ["hostname==h1"], **TINY}
    schedule = f"30 {TOKYO_HOUR} * * *"
    apply(cluster, "cron", name=name, schedule=schedule, time_zone="Asia/Tokyo", task=[task])


def scheduled(day: str) -> str:
    """The pattern for that day's run."""
    return rf"{day} {TOKYO_HOUR:02}:30 \+09:00"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Cluster]:
    """Five hosts, so that the overview has its map. Work runs on h1, and the other hosts are each for one test."""
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("truth") / "cluster", cluster_keys)) as cluster:
        cluster.start_master(env={"MESOS_ACTOR_HTTP": "on"})
        cluster.start_agent("h1", resources="cpus:4;mem:1025024;licenses:4")
        for name in ("h2", "h3", "h4", "h5"):
            cluster.start_agent(name, resources="cpus:0.5;mem:64")
        cluster.write_file("password", cluster.ok("init", "--http", "cluster").strip())
        for name in ("alice", "bob"):
            invitation = cluster.ok("invite", "user", name, "--users", ":agent").split()[-1]
            cluster.ok("join", invitation, "--key-dir", str(cluster.file(name)))

        holder = {"name": "t", "shell": "sleep 9000", "cpus": 1, "mem": 16, "custom_resources": {"licenses": 3}}
        spec = {"name": LONG_NAME, "role": "research/vision", "task": [holder | {"instances": 2}]}
        cluster.ok("submit", cluster.write_file("long.json", json.dumps(spec)))  # one task runs, and one waits
        cluster.ok(
            "submit",
            "--name",
            "errors",
            "--max-failures",
            "20",
            *SMALL,
            "--shell",
            "--each",
            "--",
            ERRORS,
            ":::",
            *map(str, range(2, 21)),
        )
        cluster.cli("wait", "errors")
        yield cluster


@pytest.fixture(scope="module")
def browser(lab: Cluster) -> Iterator[Any]:
    with chromium() as opened:
        yield opened


@pytest.fixture
def tab(lab: Cluster, browser: Any) -> Iterator[Any]:
    credentials = {"username": "cluster", "password": lab.file("password").read_text()}
    with new_tab(browser, http_credentials=credentials, base_url=f"http://{lab.masters}/page/") as opened:
        opened.goto("")
        opened.get_by_role("banner").get_by_text("the cluster's key").wait_for()
        yield opened


def open_dialog(tab: Any, address: str, action: str) -> None:
    tab.goto(address)
    tab.get_by_role("group", name="Actions").get_by_role("button", name=action, exact=True).click()
    tab.locator("#confirm form").wait_for()


def confirm(tab: Any) -> None:
    tab.click("#confirm .confirm")


def has_rows(place: Any, count: int) -> None:
    place.locator(f"[aria-rowcount='{count + 1}']").wait_for()


def ended(lab: Cluster, *words: str) -> Any:
    return lab.spawn_cli(*words).ended()


# -- actions


def test_run_now_tells_of_the_skip_as_the_command_does_and_the_runs_list_it(lab: Cluster, tab: Any) -> None:
    add_cron_job(lab, "hourly", "sleep 9000")
    open_dialog(tab, "#/jobs/hourly", "Run now")
    confirm(tab)
    shows(tab.locator(".done"), "hourly: run 1 triggered")

    open_dialog(tab, "#/jobs/hourly", "Run now")
    confirm(tab)
    shows(tab.get_by_role("alert"), "^hourly: run 2 skipped: run 1 was still active$")
    assert ended(lab, "cron", "trigger", "hourly").err == "mesos-actor: hourly: run 3 skipped: run 1 was still active\n"

    tab.keyboard.press("Escape")
    shows(tab.get_by_role("table", name="Runs"), "1 running.* 3 skipped run 1 was still active.* 2 skipped")
    tab.reload()  # the run has the cron job's name, and is newer
    shows(tab.locator(".title"), "hourly cron job")


def test_cancelling_what_a_colleague_has_cancelled_gives_the_answer_of_the_command(lab: Cluster, tab: Any) -> None:
    number = typed(lab, "submit", "--name", "twice", *SMALL, "--hold", "--", "true")
    open_dialog(tab, "#/jobs/twice", "Cancel")
    typed(lab, "cancel", number)
    confirm(tab)

    assert typed(lab, "cancel", number) == f"twice ({number}) has ended already: cancelled"
    shows(tab.get_by_role("alert"), rf"^twice \({number}\) has ended already: cancelled$")


def test_a_dialog_does_not_undo_what_a_colleague_has_done_to_the_host_meanwhile(lab: Cluster, tab: Any) -> None:
    open_dialog(tab, "#/hosts/h2", "Cordon")
    tab.fill("#confirm input", "mine")
    typed(lab, "drain", "h2", "--reason", "new disk")
    confirm(tab)
    shows(tab.get_by_role("alert"), r"^h2 has been changed meanwhile, and stays draining \(new disk\)$")

    tab.keyboard.press("Escape")
    shows(tab, r"Drain requested at [\d:]+: new disk")
    assert "Cordoned" not in tab.inner_text("main")

    typed(lab, "cordon", "h2", "--reason", "and memory")
    tab.goto("#/events?q=h2")
    shows(tab, "h2 was cordoned: requested by 'cluster': and memory")
    shows(tab, "h2 began to drain: requested by 'cluster': new disk")


def test_a_sign_out_ends_the_sessions_of_all_links_that_the_browser_has_opened(lab: Cluster, browser: Any) -> None:
    def sign_in(name: str) -> str:
        link = typed(lab, "page", "--link", "--key-dir", str(lab.file(name)))
        tab.goto("about:blank")
        tab.goto(link)
        tab.get_by_role("banner").get_by_text(name).wait_for()
        return tab.evaluate("localStorage.token")

    with new_tab(browser) as tab:
        first = sign_in("alice")
        second = sign_in("bob")
        until(lambda: status_with(lab, first) == 401, "the second link ends the first session")

        tab.route("**/sign-out*", lambda route: route.abort())
        third = sign_in("alice")
        assert [status_with(lab, token) for token in (second, third)] == [200, 200]

        tab.unroute("**/sign-out*")
        tab.get_by_role("button", name="Sign out").click()
        tab.get_by_text("You are signed out.").wait_for()
        assert [status_with(lab, token) for token in (second, third)] == [401, 401]
        assert tab.evaluate("localStorage.length") == 0


# -- cron jobs


def test_runs_have_their_day_and_a_failed_day_is_owed_until_it_is_repeated(lab: Cluster, tab: Any) -> None:
    add_cron_job(lab, "report", f"case $MESOS_ACTOR_SCHEDULED_TIME in {DAYS[1]}*) exit 1;; esac")
    assert ended(lab, "cron", "backfill", "report", "--since", DAYS[0], "--until", DAYS[2], "--wait").status == 1

    tab.goto("#/jobs/report")
    runs = tab.get_by_role("table", name="Runs")
    shows(runs, f"{scheduled(DAYS[2])} 3 finished.*{scheduled(DAYS[1])} 2 failed.*{scheduled(DAYS[0])} 1 finished")
    owed = tab.get_by_role("region", name="Owed times")
    shows(owed, f"Owed times 1 failed Scheduled State Run Job {scheduled(DAYS[1])} failed")
    remedy = owed.locator("code", has_text="backfill").inner_text()
    look_at(tab, lab.file("cron"), "[aria-label='Owed times'] tbody th", ".list [data-row]")

    owed.get_by_role("link").click()
    shows(tab.locator(".title"), f"for {scheduled(DAYS[1])}")
    shows(tab, "Run 2 of its cron job")

    add_cron_job(lab, "report", "true")
    typed(lab, *shlex.split(remedy.partition("mesos-actor ")[2]), "--wait")
    tab.goto("#/jobs?q=report+state:failed")
    shows(tab, rf"report {scheduled(DAYS[1])} \d+ batch failed rerun as job \d+.*page has its earlier runs")
    assert re.search(r"report .* failed .*rerun as job", typed(lab, "jobs", "--state", "failed"))

    tab.goto("#/jobs/report")
    shows(runs, f"{scheduled(DAYS[1])} 4 finished.* 2 failed rerun as job")
    assert owed.count() == 0


def test_queued_times_are_shown_and_the_name_stays_with_the_cron_job(lab: Cluster, tab: Any) -> None:
    add_cron_job(lab, "slow", "sleep 9000")
    typed(lab, "cron", "backfill", "slow", "--since", DAYS[0], "--until", DAYS[2])
    tab.goto("#/jobs?q=slow")
    has_rows(tab, 2)

    tab.goto("#/jobs/slow")
    shows(tab.locator(".title"), "slow cron job")
    owed = tab.get_by_role("region", name="Owed times")
    shows(
        owed,
        f"1 running, 2 queued.*{scheduled(DAYS[0])} running.*{scheduled(DAYS[1])} queued.*{scheduled(DAYS[2])} queued",
    )


# -- jobs and tasks


def test_a_list_tells_of_a_rerun_and_of_a_retry(lab: Cluster, tab: Any) -> None:
    script = ("--shell", "--", 'test -n "$MENDED"')
    first = typed(lab, "submit", "--name", "again", *SMALL, *script)
    ended(lab, "wait", first)
    second = typed(lab, "submit", "--name", "again", "--again", first, "--env", "MENDED=1", *SMALL, *script)
    typed(lab, "wait", second)
    tab.goto("#/jobs?q=again+state:failed")
    shows(tab, f"again {first} batch failed rerun as job {second}")

    typed(
        lab,
        "submit",
        "--name",
        "flaky",
        *SMALL,
        "--retries",
        "1",
        "--shell",
        "--",
        'test "$MESOS_ACTOR_RESTART_COUNT" = 1',
    )
    typed(lab, "wait", "flaky")
    for address in ("#/jobs/flaky?q=state:failed", "#/tasks?q=flaky"):
        tab.goto(address)
        shows(tab.get_by_role("table", name="Tasks"), "failed a later attempt has finished; Command exited")

    tab.goto("#/tasks/flaky/flaky.0")
    shows(tab, "Later attempt flaky.0.1 finished")
    tab.fill("#search", "flaky.0")
    shows(tab.locator("#found li").first, "flaky.0.1 finished")


def test_a_group_of_failures_leads_to_its_tasks_and_the_filter_finds_an_error(tab: Any) -> None:
    tab.goto("#/jobs/errors")
    tasks = tab.get_by_role("region", name="Tasks of the job")
    for error, count in (("KeyError", 10), ("ValueError", 8)):
        tab.locator(".failures > li", has_text=error).get_by_role("link", name=re.compile(r"and \d+ more")).click()
        has_rows(tasks, count)

    for words, count in (("keyerror: 'label", 10), ("exited with status 1", 8), ("errors.15", 1)):
        tasks.get_by_role("searchbox").fill(words)
        has_rows(tasks, count)


def test_the_search_takes_filters(tab: Any) -> None:
    tab.fill("#search", "errors owner:cluster state:failed")
    shows(tab.locator("#found"), r"^\s*batch errors job \d+, failed.*18 tasks match")

    tab.fill("#search", "errors owner:bob")
    shows(tab.locator("#found"), "Nothing has this")


def test_a_search_of_all_output_finds_overwritten_text(lab: Cluster, tab: Any) -> None:
    typed(lab, "submit", "--name", "bar", *SMALL, "--", "printf", r"loss nan\rloss 2\r\033[Kdone\n")
    typed(lab, "wait", "bar")
    tab.goto("#/tasks/bar/bar.0?find=loss")
    tab.get_by_role("button", name="search all output").click()

    shows(tab, "2 lines match")
    assert tab.get_by_role("log").inner_text() == "loss nan\nloss 2\n"


def test_escape_empties_a_filter_and_its_effect(tab: Any) -> None:
    tab.goto("#/hosts")
    tab.locator(".filter").press_sequentially("h3")
    has_rows(tab, 1)
    tab.keyboard.press("Escape")

    tab.get_by_role("link", name="h1").wait_for()
    assert tab.input_value(".filter") == ""


# -- events


def test_each_job_of_a_drain_has_its_own_line_and_a_merged_line_opens(lab: Cluster, tab: Any) -> None:
    for name, instances in (("pair", "2"), ("single", "1")):
        options = ("--cpus", "0.1", "--mem", "16", "--constraint", "hostname==h3", "--instances", instances)
        typed(lab, "submit", "--name", name, *options, "--", "sleep", "9000")
    tab.goto("#/tasks?q=host:h3+state:running")
    has_rows(tab, 3)
    typed(lab, "drain", "h3")

    tab.goto("#/events?q=h3")
    shows(tab, "single.0 of single was killed on h3")
    tab.get_by_role("link", name="2 tasks of pair were killed on h3").click()
    for task in ("pair.0", "pair.1"):
        shows(tab, f"{task} of pair was killed on h3")
    assert "single" not in tab.inner_text("main")

    typed(lab, "cancel", "pair", "single")


def test_around_takes_a_date_and_lists_each_event_of_those_minutes(tab: Any) -> None:
    tab.goto("#/events?q=errors")
    shows(tab, "18 tasks of errors failed")
    now = datetime.now()

    tab.get_by_label("around").fill(f"{now - timedelta(days=2):%Y-%m-%dT%H:%M}")
    shows(tab, "No such events")

    answer = tab.evaluate("fetch('view?view=events&q=errors').then(answer => answer.json())")
    failed = datetime.fromtimestamp(answer["view"]["stories"][0][0]["time_us"] / 1e6)
    tab.get_by_label("around").fill(f"{failed:%Y-%m-%dT%H:%M}")
    shows(tab, "errors.0 of errors failed")
    assert tab.get_by_role("link", name="of errors failed").count() == 18

    tab.goto(f"#/events?at_s={'9' * 30}")
    shows(tab, "the time in the address is not valid")


# -- hosts, roles and masters


def test_amounts_have_their_units_and_holders_their_owners(tab: Any) -> None:
    tab.goto("#/roles?resource=mem")
    shows(tab.locator(".title"), "of 1,001 GiB of memory")
    shows(tab.get_by_role("region", name="Who holds licenses"), rf"{LONG_NAME} 0 3 research/vision cluster")

    tab.goto("#/hosts/h1")
    shows(tab, "Resources cpus:4;.* mem:1001GiB")


def test_a_problem_about_users_leads_to_the_roles(tab: Any) -> None:
    tab.locator(".wrong li", has_text="alice, bob").get_by_role("link").click()

    shows(tab, "Roles and quotas.*alice, bob")


def test_the_past_keeps_its_share_when_a_host_is_lost(lab: Cluster, tab: Any) -> None:
    shares = """async () => {
        const { UseChart } = await import("./chart.js");
        return UseChart.prototype.layers("lost", {}).at(-1)[1].filter(Boolean);
    }"""
    agent = lab.start_agent("big", resources="cpus:18;mem:64")
    options = ("--role", "lost", "--cpus", "12", "--mem", "16")
    typed(lab, "submit", "--name", "wide", *options, "--", "sleep", "9000")
    tab.goto("#/roles")
    shows(tab.locator(".title"), "of 24 CPUs in use;")
    until(lambda: tab.evaluate(shares), "the chart has a sample")

    agent.kill()
    shows(tab.locator(".title"), "of 6 CPUs in use, and 12 more on hosts that do not answer")
    assert set(tab.evaluate(shares)) == {50}

    typed(lab, "gone", "big", "--lose", "results")
    typed(lab, "cancel", "wide")


def test_without_a_leader_no_master_is_said_to_lead(lab: Cluster, browser: Any) -> None:
    server = lab.spawn_cli("page", "--port", "0")
    with new_tab(browser) as tab:
        tab.goto(f"{until(server.out, 'the address of the page').strip()}#/masters")
        shows(tab, "Elections .* leads")
        lab.master.signal(signal.SIGSTOP)
        try:
            shows(tab, "No leading master answers.*Elections .* led")
            assert not re.search(r"\bleads|\tleader", tab.inner_text("main"))
        finally:
            lab.master.signal(signal.SIGCONT)
        shows(tab, "Elections .* leads")
    server.kill()


# -- the layout


def look_at(tab: Any, stem: Path, *selectors: str) -> None:
    """Check at each width that these texts can be read whole, and save a screenshot."""
    for width in WIDTHS:
        tab.set_viewport_size({"width": width, "height": 800})
        for selector in selectors:  # a late answer can still move or replace the element
            until(partial(tab.locator(selector).first.evaluate, IS_READABLE), f"{selector} can be read at {width} px")
        assert tab.locator("main").evaluate("main => main.scrollWidth <= main.clientWidth"), width
        tab.screenshot(path=f"{stem}-{width}.png")


@pytest.mark.parametrize(
    ("view", "selectors"),
    [
        ("", ["h2:text('What happened')", ".latest li time"]),
        ("queue", [f"[aria-label='Waiting jobs'] >> text={LONG_NAME}", "[data-title='Reason'] span"]),
        ("roles", [f".pair >> text={LONG_NAME}", "[data-title='Owner'] >> text=cluster"]),
        ("masters", ["[data-title='Log'] span"]),
        ("jobs/errors", [".failures .command code"]),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_nothing_is_cut_or_hidden_at_any_width(tab: Any, view: str, selectors: list[str], tmp_path: Path) -> None:
    tab.goto(f"#/{view}")

    look_at(tab, tmp_path / "view", *selectors)


def test_hosts_has_space_for_memory_beside_gpus(tab: Any, tmp_path: Path) -> None:
    tab.goto("#/hosts")
    tab.evaluate("import('./model.js').then(({ model }) => { model.hasGpus = true })")
    tab.get_by_role("columnheader", name="GPUs").wait_for()

    tab.screenshot(path=tmp_path / "hosts.png")
    assert tab.get_by_role("cell").filter(has_text="of 1,001 GiB").evaluate(IS_READABLE)


def test_a_long_rerun_command_is_shown_whole_on_request(tab: Any, tmp_path: Path) -> None:
    indexes = ",".join(map(str, range(0, 900, 2)))

    def lengthen(route: Any) -> None:
        answer = route.fetch().json()
        answer["report"]["failures"][0]["rerun"] = f"mesos-actor submit --again 1 --indexes {indexes}"
        route.fulfill(json=answer)

    tab.route("**/read?what=report*", lengthen)
    tab.goto("#/jobs/errors")
    tab.get_by_text("The command to rerun them").click()

    assert tab.locator("code", has_text=indexes).evaluate("code => code.scrollHeight <= code.clientHeight + 1")
    tab.unroute_all(behavior="ignoreErrors")


@pytest.mark.parametrize("width", WIDTHS)
def test_search_results_are_on_the_screen(lab: Cluster, browser: Any, width: int, tmp_path: Path) -> None:
    with new_tab(browser) as tab:
        tab.set_viewport_size({"width": width, "height": 800})
        tab.goto(typed(lab, "page", "--link"))
        tab.get_by_role("button", name="Sign out").wait_for()
        tab.fill("#search", "imagenet")
        box = tab.locator("#found b").first.bounding_box()
        tab.screenshot(path=tmp_path / "search.png")

        assert 0 <= box["x"] < box["x"] + 150 < box["x"] + box["width"] <= width


def test_a_view_opens_at_its_top(tab: Any) -> None:
    tab.set_viewport_size({"width": 360, "height": 300})
    tab.goto("#/roles")
    tab.locator(".pair section").last.scroll_into_view_if_needed()
    assert tab.locator("main").evaluate("main => main.scrollTop") > 0

    tab.evaluate("window.requestAnimationFrame = (paint) => setTimeout(paint, 1000)")  # no "loading" comes between
    go_to(tab, "Events")
    tab.locator(".stories").wait_for()
    assert tab.locator("main").evaluate("main => [main.scrollHeight > main.clientHeight, main.scrollTop]") == [True, 0]
