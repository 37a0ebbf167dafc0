"""The web page outlasts its leader: straight from three masters with TLS, behind the guide's nginx, and in Firefox."""

import contextlib
import re
import shutil
import ssl
from collections.abc import Iterator
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.interfaces.firefox import firefox
from tests.cluster.interfaces.servers import start_nginx
from tests.cluster.interfaces.tabs import chromium, go_to, new_tab, scale, typed
from tests.cluster.real_cluster import LIMIT_S, until
from tests.cluster.real_masters import Masters
from tests.features.gateway.shell.certificates import make_certificate

SERVICE = 'name = "web"\ninstances = 1\nshell = "echo serving; sleep 999"\ncpus = 1'


@pytest.fixture
def masters(tmp_path: Path, cluster_keys: Path) -> Iterator[Masters]:
    """Three masters with a certificate, not started yet."""
    keys = shutil.copytree(cluster_keys, tmp_path / "keys")
    make_certificate(keys)
    with contextlib.closing(Masters(tmp_path / "cluster", keys)) as made:
        yield made


def start(masters: Masters, **env: str) -> int:
    """Start the masters, an agent and a service, and return the leader's number."""
    for number in masters.numbers:
        masters.spawn_one(number, "--initialize", "--http", "on", "--http-tls", "on", env=env)
    leader = masters.until_leader()
    masters.start_agent()
    masters.ok("service", "apply", masters.write_file("web.toml", SERVICE))
    masters.until_task("web.0.1", "RUNNING")
    return leader


def ask(masters: Masters, number: int, method: str, path: str, headers: dict[str, str]) -> tuple[int, str | None]:
    """The status of a request, and the origin that may read its response."""
    context = ssl.create_default_context(cafile=masters.key_dir / "tls.crt")
    with contextlib.closing(HTTPSConnection(masters.names[number - 1], context=context, timeout=LIMIT_S)) as client:
        client.request(method, path, headers=headers)
        response = client.getresponse()
        return response.status, response.getheader("Access-Control-Allow-Origin")


def wait_for_successor(masters: Masters, tab: Any, leader: int) -> None:
    """The count of masters alone proves nothing: it also passes through two while their first answers arrive."""
    others = "|".join(re.escape(masters.names[number - 1]) for number in masters.numbers if number != leader)
    tab.get_by_role("heading", name=re.compile(f"({others}) leads")).wait_for()
    tab.get_by_text("2 of 3 masters answering").wait_for()


def test_a_page_from_a_link_goes_on_at_another_master(masters: Masters) -> None:
    leader = start(masters)
    home = f"https://{masters.names[leader - 1]}"
    others = [number for number in masters.numbers if number != leader]
    link = masters.ok("page", "--link").strip()
    password = masters.ok("init", "--http", "cluster").strip()
    assert link.startswith(f"{home}/page/#link=")

    with (
        chromium() as browser,
        new_tab(browser, ignore_https_errors=True) as tab,
        new_tab(
            browser, ignore_https_errors=True, http_credentials={"username": "cluster", "password": password}
        ) as wall,
    ):
        tab.goto(link)
        go_to(tab, "Masters")
        wall.goto(f"{home}/page/#/masters")
        for each in (tab, wall):
            each.get_by_role("heading", name=f"{masters.names[leader - 1]} leads").wait_for()

        # Only a master's page may ask another master, only for the page's data, and only with a session.
        session = {"Authorization": f"Bearer {tab.evaluate('localStorage.token')}"}
        view = "/page/view?view=hosts"
        from_home = {"Origin": home, "Sec-Fetch-Site": "same-site"}
        from_task = from_home | {"Origin": "https://127.0.0.1:31000"}
        until(lambda: ask(masters, others[0], "GET", view, from_home | session) == (200, home), "its gateway answers")
        assert ask(masters, others[0], "GET", view, from_task | session) == (403, None)
        assert ask(masters, others[0], "OPTIONS", view, from_task) == (401, None)
        assert ask(masters, others[0], "GET", "/state", from_home | session) == (403, None)
        assert ask(masters, others[0], "GET", view, from_home | {"Authorization": f"Bearer {password}"}) == (403, None)

        masters.kill(leader)
        wait_for_successor(masters, tab, leader)
        tab.locator(".outage").wait_for(state="detached")
        go_to(tab, "Jobs")
        tab.get_by_role("link", name="web").first.click()
        scale(tab, 2)
        tab.get_by_text("2 of 2 ready").first.wait_for()

        # A browser gives a password to one master only, so that page names the others.
        wall.get_by_text("The other masters serve this page too").wait_for()
        assert "leads" not in wall.inner_text("body")
        wall.get_by_role("link", name=masters.names[others[0] - 1]).click()
        wall.get_by_text("2 of 3 masters answering").wait_for()

        tab.get_by_role("button", name="Sign out").click()
        tab.get_by_text("You are signed out.").wait_for()
        assert "session" not in typed(masters, "keys", "list")


@pytest.mark.thorough
def test_a_page_behind_nginx_outlasts_the_leader(masters: Masters) -> None:
    (port,) = free_ports(1)
    url = f"https://localhost:{port}"
    leader = start(masters, MESOS_ACTOR_PAGE_URL=url)
    start_nginx(masters, port, "https", masters.names)
    link = masters.ok("page", "--link").strip()

    with chromium() as browser, new_tab(browser, ignore_https_errors=True) as tab:
        asked = []
        tab.on("request", lambda request: asked.append(request.url))
        tab.goto(link)
        go_to(tab, "Masters")
        tab.get_by_role("heading", name=f"{masters.names[leader - 1]} leads").wait_for()

        masters.kill(leader)
        wait_for_successor(masters, tab, leader)
        tab.reload()
        go_to(tab, "Jobs")
        tab.get_by_role("link", name="web").first.click()
        scale(tab, 2)
        tab.get_by_text("2 of 2 ready").first.wait_for()
        assert typed(masters, "audit").count("Scale job=web") == 1

        for number in masters.numbers:
            masters.kill(number)
        with tab.expect_response(lambda response: response.status == 502 and "/stream" in response.url):
            pass
        with tab.expect_request(lambda request: "/stream" in request.url):
            pass  # by the next try, the page has taken in nginx's answer
        tab.locator(".outage", has_text=re.compile(r"^\s*The page's server does not answer; trying again")).wait_for()
        assert [address for address in asked if not address.startswith(url)] == []


@pytest.mark.thorough
def test_firefox_signs_in_outlasts_the_leader_and_acts(masters: Masters) -> None:
    leader = start(masters)
    with firefox(masters) as tab:
        tab.open(masters.ok("page", "--link").strip())
        for view, text in (("Hosts", "rack:r1"), ("Roles", "Roles and quotas"), ("Events", "What happened")):
            tab.click("nav a", view)
            tab.wait_for(text)
        tab.click("nav a", "Masters")
        tab.wait_for("3 of 3 masters answering")

        masters.kill(leader)
        tab.wait_for("2 of 3 masters answering")
        tab.click("nav a", "Jobs")
        tab.click("[data-row]", "web")
        tab.wait_for("\nserving")
        tab.click(".actions button", "Restart")
        tab.click("#confirm .confirm", "Restart", times=2)
        tab.wait_for("web: restart, to run version")
        tab.click("header button", "Sign out")
        tab.wait_for("You are signed out.")
        assert masters.ok("audit").count("Restart job=web") == 1
        assert tab.reported("network.authRequired") == []

        password = masters.ok("init", "--http", "cluster").strip()
        tab.open(f"https://{masters.names[masters.until_leader() - 1]}/")
        (prompt,) = until(lambda: tab.reported("network.authRequired"), "Firefox asks for a password")
        credentials = {"type": "password", "username": "cluster", "password": password}
        request = prompt["request"]["request"]
        tab.call("network.continueWithAuth", request=request, action="provideCredentials", credentials=credentials)
        tab.wait_for("the cluster's key")
        assert [entry["text"] for entry in tab.reported("log.entryAdded") if entry["type"] == "javascript"] == []
