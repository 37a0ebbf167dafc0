"""Sphinx settings for `scripts/docs`. The source directory is the checkout, so that relative links keep working."""

from __future__ import annotations

from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
PAGES = ["*.md", "benchmarks/README.md", "docs/*.md", "docs/*/*.md", "examples/*/README.md"]
SECTIONS = {
    "Start": "docs/tutorial docs/operations/installing docs/operations/production docs/from-mesos",
    "Use": "docs/run docs/commands docs/callables docs/actors docs/placement docs/discovery "
    "docs/volumes docs/terminal examples/*/README",
    "Integrations": "docs/integrations docs/integrations/*",
    "Operate": "docs/operations docs/operations/* docs/page docs/teams SECURITY docs/quotas docs/metrics",
    "Write frameworks": "docs/frameworks docs/testing docs/resources docs/http docs/agent-api",
    "Internals": "docs/design docs/allocator docs/registry CONTRIBUTING benchmarks/README",
    "Reference": "docs/reference/* docs/parity docs/* CHANGELOG",
}
"""The navigation. A page appears under the first pattern that matches it."""

project = "mesos-actor"
extensions = ["myst_parser"]
root_doc = "README"
include_patterns = PAGES
exclude_patterns = ["docs/dev"]
myst_heading_anchors = 4
html_theme = "furo"
html_title = project
html_show_copyright = False
html_copy_source = False


def _add_navigation(_app: Any, page: str, source: list[str]) -> None:
    if page != root_doc:
        return
    listed: set[Path] = set()
    for caption, patterns in SECTIONS.items():
        found = dict.fromkeys(path for pattern in patterns.split() for path in sorted(ROOT.glob(f"{pattern}.md")))
        names = "\n".join(str(path.relative_to(ROOT)) for path in found if path not in listed)
        listed.update(found)
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{names}\n```\n"


def setup(app: Any) -> None:
    """Add the navigation to the first page."""
    app.connect("source-read", _add_navigation)
