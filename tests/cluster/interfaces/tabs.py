"""Chromium and its tabs, for the tests of the web page."""

import contextlib
import re
import shutil
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from tests.cluster.real_cluster import LIMIT_S, Cluster

IS_READABLE = """element => {
    element.scrollIntoViewIfNeeded();
    document.querySelectorAll("*").forEach((box) => (box.scrollLeft = 0));
    const range = document.createRange();
    range.selectNodeContents(element);
    const text = range.getBoundingClientRect();
    for (let box = element; box; box = box.parentElement) {
        const { right, bottom } = box.getBoundingClientRect();
        const cuts = getComputedStyle(box).overflow !== "visible";
        if (cuts && (text.right > right + 1 || text.bottom > bottom + 3)) return false;
    }
    return text.width > 0 && text.right <= innerWidth;
}"""
"""Whether none of the element's text is cut off, or needs scrolling sideways."""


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


def shows(place: Any, pattern: str) -> None:
    """Wait until the text of the page or element has the regular expression."""
    from playwright.sync_api import expect

    element = place.locator("main") if hasattr(place, "goto") else place
    expect(element).to_contain_text(
        re.compile(pattern.replace(" ", r"\s+"), re.DOTALL), use_inner_text=True, timeout=LIMIT_S * 1_000
    )


def status_with(lab: Cluster, token: str) -> int:
    request = Request(f"http://{lab.masters}/page/view?view=hosts", headers={"Authorization": f"Bearer {token}"})
    try:
        with urlopen(request, timeout=LIMIT_S) as response:
            return response.status
    except HTTPError as error:
        with error:
            return error.code


def go_to(tab: Any, view: str) -> None:
    tab.get_by_role("navigation").get_by_role("link", name=view).click()


def scale(tab: Any, instances: int) -> None:
    """Scale the service whose page is open."""
    tab.get_by_role("button", name="Scale", exact=True).click()
    tab.locator("#confirm input").fill(str(instances))
    tab.keyboard.press("Enter")
    tab.get_by_text(f": {instances} wanted").wait_for()
