"""The web page's sessions, dialogs, search, output, files and layout, in one browser and on one cluster."""

import contextlib
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.interfaces.tabs import IS_READABLE, chromium, go_to, new_tab, status_with, typed
from tests.cluster.real_cluster import Cluster, until

LOG = 'seq 79999 | awk \'{ print ($1 % 4 ? "INFO" : "WARN"), "step", $1, "of a training that prints long lines" }\''
CODES = r"""
printf '\033[1mbold\033(B\033[m\n'
printf '\033]0;a title\007\033]8;;https://example.org\033\\a link\033]8;;\033\\\n'
printf '\033[38:5:196mred\033[0m\033[K\007\n'
printf '10 percent\033[1Gdone\n'
printf 'spinning\033[2K\033[1Gready\n'
printf 'old\nlast\n\033[2Anew\033[K\n\033[1B'
echo end
"""
FILES = r"""
mkdir runs; echo weights >runs/7.pt; ln -s runs latest; ln -s runs/7.pt best; ln -s /etc/hostname outside
echo latin >"$(printf 'caf\351.txt')"; echo saved
"""
LONG_NAME = "imagenet-resnet50-learning-rates"
FOLDER = "/datasets/imagenet/2027-01/preprocessed/train/shards"
SERVICE = 'name = "{}"\ninstances = 0\nshell = "true"'


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory, cluster_keys: Path) -> Iterator[Cluster]:
    """A cluster with services and ended jobs, in whose directory `password` is the cluster's HTTP secret."""
    with contextlib.closing(Cluster(tmp_path_factory.mktemp("page") / "cluster", cluster_keys)) as cluster:
        cluster.start_master(env={"MESOS_ACTOR_HTTP": "on"})
        cluster.start_agent()
        cluster.write_file("password", cluster.ok("init", "--http", "cluster").strip())
        for name in ("web", "api"):
            cluster.ok("service", "apply", cluster.write_file(f"{name}.toml", SERVICE.format(name)))
        scripts = {"log": LOG, "codes": CODES, "files": FILES}
        for name, script in scripts.items():
            cluster.batch(name, shell=script, group=name)
        items = [f"{FOLDER}/part-{number}.tar" for number in range(2)]
        cluster.ok("submit", "--name", LONG_NAME, "--cpus", "0.1", "--each", "--", "false", ":::", *items)
        cluster.batch("running", shell="sleep 999", group="running")
        for name in (*scripts, LONG_NAME):
            cluster.cli("wait", name)
        cluster.ok("quota", "set", "research/vision", "--limit", "cpus:3;mem:512", "--guarantee", "cpus:1")
        for name in ("alice", "bob"):
            invitation = cluster.ok("invite", "user", name, "--users", ":agent").split()[-1]
            cluster.ok("join", invitation, *as_user(cluster, name))
        yield cluster


def as_user(cluster: Cluster, name: str) -> tuple[str, str]:
    return "--key-dir", str(cluster.file(name))


@pytest.fixture(scope="module")
def browser(lab: Cluster) -> Iterator[Any]:
    with chromium() as opened:
        yield opened


@pytest.fixture
def tab(lab: Cluster, browser: Any) -> Iterator[Any]:
    """The overview, for an operator with a password."""
    credentials = {"username": "cluster", "password": lab.file("password").read_text()}
    with new_tab(browser, http_credentials=credentials, base_url=f"http://{lab.masters}/page/") as opened:
        opened.goto("")
        opened.get_by_role("banner").get_by_text("the cluster's key").wait_for()
        yield opened


def open_task(tab: Any, task: str) -> None:
    go_to(tab, "Tasks")
    tab.get_by_role("link", name=task, exact=True).click()
    tab.get_by_text("complete", exact=True).wait_for()


# -- signing in and out


def watch_prompts(tab: Any, *passwords: str) -> list[str]:
    """Answer the browser's prompts with these passwords, and cancel later ones. The list gets each prompt's scheme."""
    prompts = []
    session = tab.context.new_cdp_session(tab)

    def answer(event: dict[str, Any]) -> None:
        reply = {"response": "CancelAuth"}
        if len(prompts) < len(passwords):
            reply = {"response": "ProvideCredentials", "username": "cluster", "password": passwords[len(prompts)]}
        prompts.append(event["authChallenge"]["scheme"])
        session.send("Fetch.continueWithAuth", {"requestId": event["requestId"], "authChallengeResponse": reply})

    session.on("Fetch.authRequired", answer)
    session.on(
        "Fetch.requestPaused", lambda event: session.send("Fetch.continueRequest", {"requestId": event["requestId"]})
    )
    session.send("Fetch.enable", {"handleAuthRequests": True, "patterns": [{"urlPattern": "*/page/*view=*"}]})
    return prompts


def test_the_browser_asks_for_a_password_until_it_is_right(lab: Cluster, browser: Any) -> None:
    with new_tab(browser) as tab:
        prompts = watch_prompts(tab, "cluster.wrong", lab.file("password").read_text())
        tab.goto(f"http://{lab.masters}/")
        tab.get_by_role("banner").get_by_text("the cluster's key").wait_for()
        go_to(tab, "Jobs")
        tab.get_by_role("link", name="web").wait_for()
        assert prompts == ["basic", "basic"]


def test_a_cancelled_prompt_does_not_return(lab: Cluster, browser: Any) -> None:
    with new_tab(browser) as tab:
        prompts = watch_prompts(tab)
        tab.goto(f"http://{lab.masters}/")
        tab.get_by_text("For a link, run: mesos-actor page --link").wait_for()
        go_to(tab, "Jobs")
        tab.fill("#search", "web")
        tab.get_by_text("The search failed: You are not signed in").wait_for()
        assert prompts == ["basic"]


def test_a_used_link_is_reported_and_a_sign_out_ends_the_session_in_all_tabs(lab: Cluster, browser: Any) -> None:
    link = typed(lab, "page", "--link", *as_user(lab, "bob"))
    with new_tab(browser) as tab:
        tab.goto(link)
        tab.get_by_role("link", name="h1").first.wait_for()
        token = tab.evaluate("localStorage.token")
        assert status_with(lab, token) == 200

        second = tab.context.new_page()
        prompts = watch_prompts(second)
        second.goto(link)
        second.get_by_text(
            re.compile("still signed in as bob, and not by this link. This link has been used")
        ).wait_for()

        tab.get_by_role("button", name="Sign out").click()
        tab.get_by_text("You are signed out.").wait_for()
        second.get_by_text("your session has ended").wait_for()
        for each in (tab, second):
            assert "h1" not in each.inner_text("main")
        assert prompts == []
        assert tab.evaluate("localStorage.length") == 0
        until(lambda: status_with(lab, token) == 401, "the master refuses the session")


def test_a_revoked_key_is_no_outage(lab: Cluster, browser: Any) -> None:
    server = lab.spawn_cli("page", "--port", "0", *as_user(lab, "alice"))
    with new_tab(browser) as tab:
        tab.goto(until(server.out, "the page's address").strip())
        tab.get_by_role("heading", name="Your jobs").wait_for()
        typed(lab, "keys", "revoke", "alice")
        tab.get_by_text("The masters refuse your key. If it has expired or was revoked").wait_for()
        assert "No leading master" not in tab.inner_text("body")
    server.kill()


# -- dialogs and the search


def test_a_double_click_sends_an_action_once(tab: Any) -> None:
    sent = []
    tab.on("request", lambda request: request.method == "POST" and sent.append(request.post_data_json["do"]))
    tab.goto("#/jobs/api")
    tab.get_by_role("button", name="Restart").click()
    # Both come before the page is painted again.
    tab.locator("#confirm .confirm").evaluate("button => { button.click(); button.click() }")
    tab.get_by_text("api: restart, to run version").wait_for()
    assert sent == ["restart"]


def test_an_action_whose_answer_was_lost_is_sent_again_with_the_same_key(tab: Any) -> None:
    addresses = []
    tab.on("request", lambda request: request.method == "POST" and addresses.append(request.url))
    tab.route("**/action?*", lambda route: route.abort(), times=1)
    tab.goto("#/jobs/api")
    for is_lost in (True, False):
        tab.get_by_role("group", name="Actions").get_by_role("button", name="Restart").click()
        if is_lost:
            tab.click("#confirm .confirm")
            tab.get_by_text("whether the request was carried out is not known").wait_for()
        tab.click("#confirm .confirm")
        tab.locator("#confirm form").wait_for(state="detached")

    lost, repeated, further = addresses
    assert lost == repeated != further  # the server applies each key once


@pytest.mark.parametrize(
    ("view", "action", "text", "most"),
    [("jobs/web", "Scale", "", "2,147,483,648"), ("hosts/h1", "Drain", "9" * 30, "31,536,000")],
    ids=["no instances", "huge deadline"],
)
def test_a_dialog_offers_nothing_for_a_bad_number(tab: Any, view: str, action: str, text: str, most: str) -> None:
    tab.goto(f"#/{view}")
    tab.get_by_role("button", name=action, exact=True).click()
    dialog = tab.locator("#confirm")
    dialog.get_by_role("spinbutton").fill(text)
    dialog.get_by_text(f"Give a whole number from 0 to {most}.").wait_for()
    assert "mesos-actor" not in dialog.inner_text()
    assert dialog.locator(".confirm").is_disabled()

    dialog.get_by_role("spinbutton").fill("7")
    dialog.get_by_text(re.compile(r"mesos-actor .* 7s?$")).wait_for()
    assert dialog.locator(".confirm").is_enabled()


def test_enter_opens_the_result_of_the_text_that_the_search_has_now(tab: Any) -> None:
    tab.fill("#search", "web")
    tab.get_by_role("option", name="web").wait_for()
    tab.locator("#search").evaluate(
        """field => {
            field.value = "api";
            field.dispatchEvent(new Event("input"));
            field.dispatchEvent(new KeyboardEvent("keydown", { key: "Enter" }));
        }"""
    )
    tab.locator("main.job").wait_for()
    assert tab.inner_text("h1") == "api"


# -- output and files


def test_a_search_of_all_output_counts_every_match_and_begins_with_the_first(tab: Any) -> None:
    open_task(tab, "log.0")
    search = tab.get_by_role("button", name="search all output")
    tab.fill(".log .filter", "WARN")
    search.click()
    tab.get_by_text(re.compile(r"19,999 lines match, the first [\d,]+ are shown; search again")).wait_for()
    steps = [int(line.split()[2]) for line in tab.get_by_role("log").inner_text().splitlines()]
    assert steps == list(range(4, 4 * len(steps) + 1, 4))
    assert f"the first {len(steps):,} are shown" in tab.inner_text(".log .tools")
    assert tab.get_by_role("log").evaluate("log => log.scrollTop") == 0

    tab.fill(".log .filter", "step 4000")
    search.click()
    tab.get_by_text("11 lines match; search again").wait_for()
    tab.fill(".log .filter", "WARN")
    search.wait_for()
    tab.fill(".log .filter", "step 4000")
    tab.get_by_text("0 lines match here; search all output").wait_for()


def test_output_is_shown_as_a_terminal_would(tab: Any) -> None:
    open_task(tab, "codes.0")
    lines = tab.get_by_role("log").inner_text().splitlines()
    assert lines == ["bold", "a link", "red", "done", "ready", "new", "last", "end"]

    # A read may end anywhere, also within a code.
    by_bytes = """async text => {
        const lines = new (await import("./lines.js")).Lines();
        for (const byte of new TextEncoder().encode(text)) lines.write("stdout", Uint8Array.of(byte));
        return lines.all.map((line) => line.text);
    }"""
    assert tab.evaluate(by_bytes, "\x1b]0;tïtle\x1b\\ä\x1b(B\x1b[38:5:196mb\n") == ["äb"]


def test_files_follow_links_save_any_name_and_let_back_go_up(tab: Any) -> None:
    def save(name: str) -> tuple[str, str]:
        with tab.expect_download() as saved:
            tab.get_by_role("button", name=name, exact=True).click()
        return saved.value.suggested_filename, Path(saved.value.path()).read_text()

    open_task(tab, "files.0")
    tab.get_by_role("button", name="Files", exact=True).click()
    assert save("best") == ("best", "weights\n")
    assert save("caf%e9.txt") == ("caf%e9.txt", "latin\n")
    tab.get_by_role("button", name="outside").click()
    tab.get_by_text("it leads out of the sandbox").wait_for()

    tab.get_by_role("button", name="latest").click()
    assert save("7.pt") == ("7.pt", "weights\n")
    tab.go_back()
    tab.get_by_role("button", name="runs/").wait_for()
    tab.go_back()
    tab.get_by_role("log").wait_for()
    assert tab.inner_text("h1") == "files.0"


# -- the layout


@pytest.mark.parametrize("width", [1280, 390])
def test_names_items_reasons_and_limits_can_be_read(lab: Cluster, tab: Any, width: int, tmp_path: Path) -> None:
    tab.set_viewport_size({"width": width, "height": 900})
    tab.goto("about:blank")
    tab.goto(typed(lab, "page", "--link"))
    tab.get_by_role("button", name="Sign out").wait_for()
    views = {
        "jobs": [".named:has-text('imagenet') .lines", ".named:has-text('imagenet') small"],
        f"jobs/{LONG_NAME}": [f".list >> text=part-{number}.tar" for number in range(2)],
        "hosts/h1": [".list:has-text('of 16 MiB') >> text=Command exited with status 1"],  # beside the measured use
        "roles": ["text=cpus: 0 of 3", "text=mem: 0 of 512 MiB", "text=Sign out"],
    }
    for view, selectors in views.items():
        tab.goto(f"#/{view}")
        for selector in selectors:  # a late answer can still move or replace the element
            until(partial(tab.locator(selector).first.evaluate, IS_READABLE), f"{selector} can be read")
        tab.screenshot(path=tmp_path / f"{view.replace('/', '-')}.png")
