"""Chromium and its tabs, for the tests of the web page."""

import contextlib
import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from tests.cluster.real_cluster import LIMIT_S, Cluster


@contextlib.contextmanager
def chromium() -> Iterator[Any]:
    """A browser. While it is open, Playwright has this thread's event loop, so commands need `typed`."""
    api = pytest.importorskip("playwright.sync_api", reason="the extra `dev` has it")
    program = shutil.which("chromium") or pytest.skip("needs chromium, which scripts/test --all installs")
    with api.sync_playwright() as playwright, playwright.chromium.launch(executable_path=program) as browser:
        yield browser


@contextlib.contextmanager
def new_tab(browser: Any, **options: Any) -> Iterator[Any]:
    """A tab of 1280 px with a storage of its own, in which no script may fail."""
    errors = []
    with browser.new_context(viewport={"width": 1280, "height": 800}, **options) as context:
        context.set_default_timeout(LIMIT_S * 1_000)
        context.on("weberror", lambda event: errors.append(event.error.stack))
        tab = context.new_page()
        try:
            yield tab
        finally:
            print(tab.inner_text("body")[:3_000])
    assert errors == []


def typed(cluster: Cluster, *arguments: str) -> str:
    """The output of a command that must succeed, run in a process of its own."""
    ended = cluster.spawn_cli(*arguments).ended()
    assert ended.status == 0, ended
    return ended.out.strip()


def go_to(tab: Any, view: str) -> None:
    tab.get_by_role("navigation").get_by_role("link", name=view).click()


def scale(tab: Any, instances: int) -> None:
    """Scale the service whose page is open."""
    tab.get_by_role("button", name="Scale", exact=True).click()
    tab.locator("#confirm input").fill(str(instances))
    tab.keyboard.press("Enter")
    tab.get_by_text("Accepted:").wait_for()
