"""The job files in the documents are valid, and whatever points at a document finds it."""

import re
import runpy
import tomllib
from pathlib import Path

from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.features.pools.spec import read_pool
from tests.job_files import as_read
from tests.structure.sources import ROOT

DOCS = sorted((ROOT / "docs").rglob("*.md"))
HAND_WRITTEN = [page for page in DOCS if "scripts/generate/reference" not in page.read_text().partition("\n")[0]]
FOREIGN = {
    "attributes-resources",
    "executor-http-api",
    "oversubscription",
    "reconciliation",
    "roles",
    "scheduler-http-api",
    "spec/auth/token",
    "CGROUP_DELEGATION",
}
"""Pages of other projects, mostly Apache Mesos, that comments cite as their sources."""


def _files(pattern: str) -> list[Path]:
    """The matching files of the project's folders, without environments, caches and build results."""
    folders = [
        one for one in ROOT.iterdir() if one.is_dir() and one.name[0] != "." and one.name not in ("build", "dist")
    ]
    return [path for one in folders for path in one.rglob(pattern) if path.is_file() and path.suffix != ".pyc"]


def _exists(target: Path, anchor: str) -> bool:
    if not anchor or not target.exists():
        return target.exists()
    headings = re.findall(r"^#+ (.*)", target.read_text(), re.MULTILINE)
    return anchor in {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_every_link_leads_to_a_file_and_a_heading() -> None:
    broken = [
        f"{page.relative_to(ROOT)}: {name}#{anchor}"
        for page in (*ROOT.glob("*.md"), *_files("*.md"))
        for name, anchor in re.findall(r"\]\((?!https?:)([^)\s#]*)#?([^)\s]*)\)", page.read_text())
        if not _exists(page.parent / (name or page.name), anchor)
    ]

    assert broken == []


def test_the_readmes_table_has_each_page_of_the_site_once() -> None:
    site = runpy.run_path(str(ROOT / "docs/conf.py"))
    pages = {page for pattern in site["PAGES"] for page in ROOT.glob(pattern.replace("**", "**/*"))}

    listed = [ROOT / page for pages in site["sections"]().values() for page in pages]
    assert sorted(listed) == sorted(pages - {ROOT / "README.md"})


def test_every_page_that_code_or_a_message_names_exists() -> None:
    named = {
        (str(path.relative_to(ROOT)), name.decode(), anchor.decode())
        for path in _files("*")
        if not path.parent.name.endswith(".egg-info")  # made from an earlier README
        for name, anchor in re.findall(rb"docs/([\w/-]+)\.md#?([\w-]*)", path.read_bytes())
    }
    missing = [one for one in named if one[1] not in FOREIGN and not _exists(ROOT / f"docs/{one[1]}.md", one[2])]

    assert len(named) > 50
    assert sorted(missing) == []


def test_the_sweep_of_the_readme_is_that_of_the_guide_whose_commands_are_run() -> None:
    section = (ROOT / "README.md").read_text().partition("## Sweeps, trainings and services")[2]
    shown = section.split("```")[1].splitlines()[1:]

    assert any("--again" in line for line in shown)
    assert set(shown) <= set((ROOT / "docs/work/sweeps.md").read_text().splitlines())


def test_the_job_files_are_valid() -> None:
    texts = "".join(page.read_text() for page in (ROOT / "README.md", *HAND_WRITTEN))
    texts = texts.replace('uris = ["', 'uris = ["/')  # the command line reads relative paths before it checks a file
    files = [tomllib.loads(block) for block in re.findall(r"```toml\n((?:#.*\n)?name = [^`]*)```", texts)]

    assert len(files) >= 10
    for data in [*files, tomllib.loads((ROOT / "examples/pools/local.toml").read_text())]:
        if "resources" in data:
            read_pool(data)
        elif "schedule" in data:
            cron_spec(as_read(data))
        elif "task" in data:
            batch_spec(as_read(data))
        else:
            service_spec(as_read(data))
