"""Reviews the web page in Chromium on the cluster of page_showcase.py. scripts/checks/page-review runs this.

    python -m tests.cluster.page_review AXE_JS DIRECTORY

It answers a newcomer's ten questions by clicks alone, saves a screenshot of each view in both themes and three widths,
and checks each with axe-core and for faults of layout. The exit status is 1 if anything fails.
"""

import itertools
import shutil
import sys
import time
from pathlib import Path

from playwright.sync_api import Error, Page, sync_playwright

from tests.cluster.page_showcase import showcase

SIZES = {"wide": (1400, 900), "tablet": (900, 800), "phone": (390, 844)}
VIEWS = (
    *("", "jobs", "jobs/ranking", "jobs/cart", "tasks", "hosts", "hosts/lab-3"),
    *("queue", "actors", "roles", "masters", "events"),
)
NOW = "now"
QUESTIONS: dict[str, tuple[tuple[str | tuple[str, str], ...], str]] = {
    "Which service is unhealthy, and why?": (
        ("li:has-text('payments keeps failing') >> text=Show its output",),
        "password authentication failed",
    ),
    "Why does ranking lack instances?": (("text=/ranking has/",), "holds"),
    "Who holds the GPUs?": (("nav >> text=Roles", "button:text('GPUs')"), "\t176\t"),
    "What changed a moment ago?": (("nav >> text=Events", ("[type=datetime-local]", NOW)), "from 300 to 320 instances"),
    "Which host is broken, and how?": (
        ("text=lab-3 fails every task", ".list [data-row]"),
        "Stale file handle",
    ),
    "How far is the batch encode?": (("nav >> text=Jobs",), " of 400"),
    "Why does nightly-etl not get more?": (("nav >> text=Jobs", "text=nightly-etl"), "of its limit of 1200"),
    "Who leads, and are the masters well?": (("nav >> text=Masters",), "2 of 3 masters answering"),
    "What does cart print now?": ((("#search", "cart.0"), "#found >> text=cart.0.1"), "GET /cart/"),
    "Why is host200 out of service?": ((("#search", "host200"), "#found b:text('host200')"), "new memory"),
}
"""Question -> (what is clicked, or filled in; the text that answers it)."""


def answer_questions(page: Page) -> list[str]:
    """Print how long each question takes from the overview. Returns the failures."""
    failures = []
    for question, (steps, expected) in QUESTIONS.items():
        page.click(".home")
        started_s = time.monotonic()
        try:
            for step in steps:
                if isinstance(step, str):
                    page.click(step)
                else:
                    page.fill(step[0], time.strftime("%Y-%m-%dT%H:%M") if step[1] == NOW else step[1])
            page.wait_for_function("text => document.querySelector('main').innerText.includes(text)", arg=expected)
            print(f"{question} {len(steps)} steps, {time.monotonic() - started_s:.1f} s: {expected!r}")
        except Error as error:
            failures.append(f"{question} {error.message.splitlines()[0]}")
    return failures


def look_at_views(page: Page, axe: Path, directory: Path) -> list[str]:
    """Save the screenshots. Returns the faults of accessibility and layout."""
    failures = []
    page.evaluate(axe.read_text())
    page.click(".home")
    page.mouse.move(0, 0)
    task = page.get_attribute("text=Show its output", "href") or ""
    for view in (*VIEWS, task.removeprefix("#/")):
        name = "task" if view.startswith("tasks/") else view.replace("/", "-") or "overview"
        page.evaluate("view => location.hash = `#/${view}`", view)
        page.wait_for_timeout(1_000)
        for (size, (width, height)), is_dark in itertools.product(SIZES.items(), (False, True)):
            page.set_viewport_size({"width": width, "height": height})
            page.emulate_media(color_scheme="dark" if is_dark else "light")
            page.wait_for_timeout(300)
            path = directory / f"{name}-{size}-{'dark' if is_dark else 'light'}.png"
            page.screenshot(path=path)
            if page.evaluate("[document.documentElement, document.querySelector('main')].some(wide)"):
                failures.append(f"{path.name}: scrolls sideways")
            if page.evaluate("[...document.querySelectorAll('.chips')].some(cut)"):
                failures.append(f"{path.name}: buttons are cut off")
            if size == "wide" or (size == "phone" and not is_dark):
                violations = page.evaluate("axe.run().then(result => result.violations)")
                failures += [f"{path.name}: {one['id']} at {one['nodes'][0]['target']}" for one in violations]
        print(f"looked at {name}", flush=True)
    return failures


def look_at_dialog(page: Page, directory: Path) -> list[str]:
    """Save screenshots of the dialog that confirms a drain, and confirm it. Returns the faults of accessibility."""
    failures = []
    page.evaluate("location.hash = '#/hosts/lab-3'")
    page.click("button:text('Drain')")
    page.fill("#confirm [type=number]", "600")
    page.fill("#confirm [type=text]", "stale mount")
    for (size, (width, height)), theme in itertools.product(SIZES.items(), ("light", "dark")):
        page.set_viewport_size({"width": width, "height": height})
        page.emulate_media(color_scheme="dark" if theme == "dark" else "light")
        page.wait_for_timeout(300)
        page.screenshot(path=directory / f"action-{size}-{theme}.png")
        violations = page.evaluate("axe.run('#confirm').then(result => result.violations)")
        failures += [f"action-{size}-{theme}.png: {one['id']} at {one['nodes'][0]['target']}" for one in violations]
    page.keyboard.press("Enter")
    page.wait_for_selector("button:text('Uncordon')")
    page.screenshot(path=directory / "action-done.png")
    return failures


def main() -> None:
    axe, directory = map(Path, sys.argv[1:])
    directory.mkdir(parents=True, exist_ok=True)
    with showcase() as address, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page, failures = browser.new_page(viewport={"width": 1400, "height": 900}, bypass_csp=True), list[str]()
        page.on("pageerror", lambda error: failures.append(f"script error: {error.stack}"))
        page.add_init_script("window.wide = (element) => element.scrollWidth > element.clientWidth")
        page.add_init_script("window.cut = (element) => element.scrollHeight > element.clientHeight + 1")
        page.set_default_timeout(15_000)
        page.goto(address)
        failures += answer_questions(page)
        failures += look_at_views(page, axe, directory)
        failures += look_at_dialog(page, directory)
    print(*failures, f"{len(failures)} failures; the screenshots are in {directory}", sep="\n")
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()
