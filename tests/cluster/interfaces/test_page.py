"""The web page in a real browser: from a gateway with a password, and from `mesos-actor page` with its token."""

import json
import shutil
from pathlib import Path

import pytest

from tests.cluster.real_cluster import LIMIT_S, Cluster, gate, until

MARKUP = "<img src=x onerror=alert(1)>"


def test_a_browser_follows_a_problem_to_a_log_and_acts(bare: Cluster, tmp_path: Path) -> None:
    api = pytest.importorskip("playwright.sync_api", reason="the extra `dev` has it")
    chromium = shutil.which("chromium") or pytest.skip("needs chromium, which scripts/test --all installs")
    bare.start_master(env={"MESOS_ACTOR_HTTP": "on"})
    bare.start_agent()
    own = bare.spawn_cli("page", "--port", "0")
    shell = f"echo '{MARKUP}'; {gate(tmp_path / 'go')}; echo später >&2; exit 3"
    spec = {"name": "web", "instances": 1, "shell": shell, "cpus": 0.5, "backoff": "100ms"}
    bare.ok("service", "apply", bare.write_file("web.json", json.dumps(spec)))
    credentials = {"username": "cluster", "password": bare.ok("init", "--http", "cluster").strip()}

    with api.sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium) as browser:
        page, errors, urls = browser.new_page(http_credentials=credentials), list[object](), list[str]()
        page.set_default_timeout(LIMIT_S * 1_000)
        page.on("pageerror", lambda error: errors.append(error))
        page.on("console", lambda line: errors.extend([line.text] * (line.type == "error")))
        page.on("request", lambda request: urls.append(request.url))

        def confirm(action: str, value: str, answer: str) -> None:
            page.get_by_role("button", name=action, exact=True).click()
            page.locator("#confirm input").fill(value)
            page.keyboard.press("Enter")
            page.get_by_text(answer).wait_for()

        page.goto(f"http://{bare.masters}/")
        page.get_by_role("heading", name="No problems").wait_for()
        for name in ("Jobs", "Actors", "Hosts", "Roles", "Masters", "Events", "Tasks"):
            page.get_by_role("navigation").get_by_role("link", name=name).click()
            page.locator(f"nav [aria-current]:text('{name}')").wait_for()
            page.get_by_text("loading …").wait_for(state="detached")
        page.get_by_role("link", name="web.0.1").click()
        page.get_by_role("log").get_by_text(MARKUP).wait_for()
        page.locator("dd code").get_by_text("echo später").wait_for()
        page.get_by_text("Memory used").wait_for()
        page.get_by_role("button", name="Files").click()
        with page.expect_download() as saved:
            page.get_by_role("button", name="stdout", exact=True).click()
        assert Path(saved.value.path()).read_text() == f"{MARKUP}\n"
        page.get_by_role("button", name="Output").click()
        (tmp_path / "go").touch()
        page.get_by_role("log").get_by_text("später").wait_for()
        assert [url for url in urls if not url.startswith(f"http://{bare.masters}/")] == []

        address = until(own.out, "the page's address").strip()
        page.goto(address)
        page.get_by_role("link", name="web keeps failing").first.click()
        page.get_by_text("Command exited with status 3").first.wait_for()
        page.get_by_text("Definition", exact=True).click()
        page.locator(".definition").get_by_text('name = "web"').wait_for()
        confirm("Scale", "0", "web: 0 wanted")
        page.get_by_text("scaled to 0").wait_for()
        assert "token" not in page.url

        # This comes last: on a cordoned host the service cannot fail again, and one failure is not yet a problem.
        page.goto("about:blank")
        urls.clear()
        page.goto(f"http://{bare.masters}/page/#/hosts")
        page.locator(".list [data-row]").click()
        confirm("Cordon", "new memory", "h1: cordoned")
        page.get_by_role("button", name="Uncordon").wait_for()
        assert [url for url in urls if not url.startswith(f"http://{bare.masters}/")] == []

        audit = bare.spawn_cli("audit").ended().out  # Playwright runs an event loop in this thread
        assert "(HTTP)" in audit and "new memory" in audit and "Scale job=web instances=0" in audit
        assert errors == []
        page.goto(f"{address}x")
        page.get_by_text("Open the address that `mesos-actor page` printed").wait_for()


@pytest.mark.thorough
def test_a_rotated_log_is_shown_and_saved_with_its_beginning_its_gap_and_its_end(bare: Cluster) -> None:
    api = pytest.importorskip("playwright.sync_api", reason="the extra `dev` has it")
    chromium = shutil.which("chromium") or pytest.skip("needs chromium, which scripts/test --all installs")
    bare.start_master()
    bare.start_agent()
    own = bare.spawn_cli("page", "--port", "0")
    shell = "echo settings; seq 100000; echo result; sleep 999"
    bare.ok("submit", "--name", "long", "--output-limit", "64KiB:2", "--shell", "--", shell)
    until(lambda: "not kept any more" in bare.cli("logs", "long").err, "the log has a gap")

    with api.sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium) as browser:
        page = browser.new_page()
        page.set_default_timeout(LIMIT_S * 1_000)
        page.goto(until(own.out, "the page's address").strip())
        page.get_by_role("navigation").get_by_role("link", name="Tasks").click()
        page.get_by_role("link", name="long.0").click()
        for text in ("settings", "of stdout are not shown", "result"):
            page.get_by_role("log").get_by_text(text).wait_for()

        page.get_by_role("button", name="Files").click()
        with page.expect_download() as saved:
            page.get_by_role("button", name="stdout", exact=True).click()
        words = [line for line in Path(saved.value.path()).read_text().splitlines() if line and not line.isdecimal()]

    first, gap, last = words
    assert first == "settings"
    assert last == "result"
    assert gap.endswith("bytes of output are missing here]")
