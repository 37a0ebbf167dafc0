"""A job's page in a real browser, as a member sees it. Screenshots are left in each test's `tmp_path`.

With the path of axe-core's script in AXE_JS, as scripts/checks/page-review sets it, accessibility is checked too.
"""

import contextlib
import json
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from mesos_actor.isolation.launcher.output_note import describe_file
from tests.cluster.real_cluster import LIMIT_S, Cluster, gate, until

TRAIN = r"""echo "training with $1"; seq -f 'sample %g is good' 20000; echo saved
for step in $(seq 50); do printf '\rstep %s/50' $step >&2; done; echo >&2
case $1 in
    lr=1?) echo "ValueError: loss is inf in epoch $MESOS_ACTOR_INDEX" >&2; exit 1;;
    lr=0) echo 'ZeroDivisionError: division by zero' >&2; exit 3;;
esac"""
LEAK = """import sys, time
cache = []
for request in range(100):
    cache.append(b"x" * 1_400_000)
    print("GET /price", request)
    time.sleep(0.15)
sys.exit("MemoryError: the cache is full")"""


def start_with_member(cluster: Cluster) -> tuple[str, ...]:
    """Start a leader that forgets ended jobs at once. Returns the options for Alice's commands."""
    cluster.start_master(env={"MESOS_ACTOR_HTTP": "on", "MESOS_ACTOR_MASTER_MAX_COMPLETED_FRAMEWORKS": "0"})
    cluster.start_agent()
    for name, role in (("alice", "ml"), ("bob", "ads")):
        cluster.ok("access", "set", name, "--roles", role, "--users", ":agent")

    as_alice = ("--key-dir", str(cluster.file("alice")))
    cluster.ok("join", cluster.ok("invite", "user", "alice").split()[-1], *as_alice)
    return as_alice


@contextlib.contextmanager
def open_page(address: str) -> Iterator[Any]:
    api = pytest.importorskip("playwright.sync_api", reason="the extra `dev` has it")
    chromium = shutil.which("chromium") or pytest.skip("needs chromium, which scripts/test --all installs")
    with api.sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium) as browser:
        errors = []
        page = browser.new_page(viewport={"width": 1400, "height": 900})
        page.set_default_timeout(LIMIT_S * 1_000)
        page.on("pageerror", lambda error: errors.append(error.stack))
        page.goto(address)
        try:
            yield page
        finally:
            print(page.inner_text("body")[:5_000])
            assert errors == []


def review(page: Any, stem: Path) -> None:
    """Save the view on a phone and a desktop in both themes, and check that it fits."""
    axe = os.environ.get("AXE_JS")
    if axe:
        page.evaluate(Path(axe).read_text())

    for size, width, height in (("phone", 390, 1800), ("wide", 1400, 1000)):
        page.set_viewport_size({"width": width, "height": height})
        for theme in ("dark", "light"):
            page.emulate_media(color_scheme=theme)
            page.evaluate("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
            page.screenshot(path=f"{stem}-{size}-{theme}.png", animations="disabled")
            assert page.locator("main").evaluate("main => main.scrollWidth <= main.clientWidth")
            if axe:
                violations = page.evaluate("axe.run().then(result => result.violations)")
                assert [(found["id"], found["nodes"][0]["html"]) for found in violations] == []


def test_a_failed_sweep_is_told_truly_after_the_leader_has_forgotten_it(bare: Cluster, tmp_path: Path) -> None:
    as_alice = start_with_member(bare)
    bare.write_file("train.sh", TRAIN)
    options = ("--name", "sweep", "--cpus", "0.5", "--mem", "64", "--uri", "train.sh", "--each", *as_alice)
    bare.ok("submit", *options, "--", "sh", "train.sh", ":::", "lr=10", "lr=0.1", "lr=0", "lr=11", "lr=0.01")
    bare.cli("wait", "sweep")
    until(lambda: bare.json("show", "sweep")["report"]["totals"]["ended"] == 5, "the history has the tasks")

    with open_page(bare.ok("page", "--link", *as_alice).strip()) as page:
        link = page.get_by_role("region", name="Your jobs").get_by_role("link", name="sweep")
        link.wait_for()
        assert page.inner_text("main").startswith("Your jobs")
        link.click()

        page.get_by_role("heading", name="2 of 5 finished, 3 failed").wait_for()
        page.locator(".failures").get_by_text("ValueError").wait_for()
        first, second = (" ".join(text.split()) for text in page.locator(".failures > li").all_inner_texts())
        assert re.match(r"2 failed: exit status 1 ValueError.* sweep.0 lr=10 sweep.3 lr=11 .*--indexes 0,3", first)
        assert second.startswith("1 failed: exit status 3 ZeroDivisionError: division by zero sweep.2 lr=0 ")
        page.get_by_role("log").get_by_text("step 50/50").wait_for()
        page.get_by_role("log").get_by_text("saved").wait_for()
        assert page.get_by_role("log").inner_text().partition("saved")[2].count("step ") == 1
        review(page, tmp_path / "sweep")

        tasks = page.get_by_role("region", name="Tasks of the job")
        for words, count in (("lr=0", 3), ("lr=0 state:finished", 2), ('"lr=0"', 1)):
            tasks.get_by_role("searchbox").fill(words)
            tasks.locator(f"[aria-rowcount='{count + 1}']").wait_for()
        tasks.get_by_role("link", name="sweep.2").click()

        page.get_by_role("heading", name="sweep.2", exact=True).wait_for()
        page.get_by_placeholder("lines that contain").fill("SAMPLE 10000 ")
        page.get_by_role("button", name="search all output").click()
        page.get_by_text("1 line matches").wait_for()
        assert page.get_by_role("log").inner_text() == "sample 10000 is good\n"
        with page.expect_download() as saved:
            page.get_by_role("button", name="Download stdout").click()
        assert len(Path(saved.value.path()).read_text().splitlines()) == 20_002

        page.get_by_role("navigation").get_by_role("link", name="Jobs").click()
        page.get_by_role("table", name="Jobs").get_by_role("link", name="sweep").wait_for()
        page.fill("#search", "sweep.2")
        page.get_by_role("option", name="sweep.2 failed on h1").wait_for()

    assert "page_read_failed" not in bare.logs()


@pytest.mark.thorough
def test_a_leak_is_drawn_against_the_request_and_a_cron_job_lists_its_runs(bare: Cluster, tmp_path: Path) -> None:
    as_alice = start_with_member(bare)
    own = bare.spawn_cli("page", "--port", "0", *as_alice)
    bare.write_file("serve.py", LEAK)
    command = ["python3", "serve.py"]
    service = {"name": "prices", "instances": 1, "command": command, "uris": ["serve.py"], "cpus": 0.5, "mem": 160}
    bare.ok("service", "apply", bare.write_file("prices.json", json.dumps(service)), *as_alice)
    cron_job = {"name": "nightly", "schedule": "0 3 29 2 *", "task": [{"name": "dump", "shell": "exit 7", "mem": 32}]}
    bare.ok("cron", "apply", bare.write_file("nightly.json", json.dumps(cron_job)), *as_alice)
    bare.ok("cron", "trigger", "nightly", *as_alice)

    with open_page(until(own.out, "the page's address").strip()) as page:
        link = page.get_by_role("region", name="Your jobs").get_by_role("link", name="prices")
        link.click()
        page.locator(".failures").get_by_text("MemoryError: the cache is full").wait_for()
        memory = page.get_by_role("img", name=re.compile(r"Memory over time: up to 1\d\d MiB of 160 MiB"))
        memory.locator("canvas").wait_for()
        page.locator(".curves").get_by_text("failed").wait_for()
        review(page, tmp_path / "leak")

        page.locator(".failures").get_by_role("link", name="prices.0").first.click()
        page.get_by_role("log").get_by_text("MemoryError").wait_for()
        memory.locator("canvas").wait_for()
        review(page, tmp_path / "crashed")

        page.get_by_role("link", name="Overview").click()
        link.wait_for()
        review(page, tmp_path / "member")

        page.get_by_role("region", name="Your jobs").get_by_role("link", name="nightly").click()
        page.get_by_role("table", name="Runs").get_by_text("failed").first.wait_for()
        page.get_by_role("heading", name="1 failed: exit status 7").wait_for()
        review(page, tmp_path / "cron")


def test_output_has_the_lines_of_a_terminal_however_it_is_cut(bare: Cluster) -> None:
    bare.start_master(env={"MESOS_ACTOR_HTTP": "on"})
    samples = {
        "\r1%\r50%\r100%\ndone\n": ["100%", "done"],
        "1%\r2%\r": ["2%"],
        "dos\r\n\r\nlines\r\n": ["dos", "", "lines"],
        "\x1b[31mgrößer\x1b[0m 1/2\b\b\b2/2": ["größer 2/2"],
        "\router 1\n\rinner 1\x1b[A\n\rinner 2\x1b[A\router 2": ["outer 2", "inner 2"],
    }
    write = """async ([text, step]) => {
        const lines = new (await import("./lines.js")).Lines();
        const bytes = new TextEncoder().encode(text);
        for (let at = 0; at < bytes.length; at += step) lines.write("stdout", bytes.slice(at, at + step));
        return lines.all.map((line) => line.text);
    }"""

    with open_page(f"http://{bare.masters}/page/") as page:
        for step in (1, 3, 100):
            assert {text: page.evaluate(write, [text, step]) for text in samples} == samples


def test_a_gateway_reads_a_report_with_the_rights_of_its_viewer(bare: Cluster) -> None:
    as_alice = start_with_member(bare)
    bare.ok("access", "set", "eve", "--rights", "view")
    secrets = {name: bare.ok("init", "--http", name).strip() for name in ("alice", "bob", "eve")}
    script = f"{gate(Path('end'))}; echo private-line >&2; exit 1"
    job = bare.submit("--name", "sweep", "--shell", *as_alice, "--", script)

    def read(viewer: str) -> str:
        url = f"http://{bare.masters}/page/read?what=report&id={job}"
        with urlopen(Request(url, headers={"Authorization": f"Bearer {secrets[viewer]}"}), timeout=LIMIT_S) as answer:
            return str(answer.read().decode())

    until(lambda: bare.json("show", job).get("curves"), "the task has a curve")
    bare.cli("exec", "sweep.0", "--", "touch", "end")
    until(lambda: re.search("private-line.*points", read("alice")), "the owner gets the last line and the curve")
    until(lambda: "exit status 1" in read("eve"), "who may only look gets the cause")

    assert not re.search("private|echo|points", read("eve"))
    assert json.loads(read("bob")) == {"error": "The cluster does not know this job, or you may not see it."}

    # A gateway would open an error file on the master's host, as the master's account.
    errors = bare.file("errors")
    job = bare.submit("--stderr", str(errors), *as_alice, "--", "false")
    until(lambda: bare.json("show", job)["report"]["totals"]["ended"], "the task has ended")
    ended_s = bare.json("show", job)["report"]["totals"]["first_end_us"] / 1e6
    errors.write_text("of the master")
    os.utime(errors, (ended_s, ended_s))
    until(lambda: "of the master" in bare.ok("show", job), "the command reads the file of its own host")
    until(lambda: "cannot be read here" in read("alice"), "the gateway reads only the sandbox")
    assert "of the master" not in read("alice")

    # A task can name any file in the note that says where its output has gone.
    with errors.open() as file:
        note = describe_file(file.name, file.fileno()).decode()
    job = bare.submit("--shell", *as_alice, "--", f"printf '{note}' > .stderr.direct; exit 1")
    until(lambda: "of the master" in bare.ok("show", job), "the command reads the file that the note names")
    until(lambda: "cannot be read here" in read("alice"), "the gateway does not")
    assert "of the master" not in read("alice")
