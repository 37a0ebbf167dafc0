"""Sphinx settings for `scripts/generate/docs`. The source directory is the checkout, so relative links work."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
PAGES = [
    "*.md",
    "benchmarks/README.md",
    "scripts/README.md",
    "tests/rig/README.md",
    "docs/**.md",
    "examples/*/README.md",
]
SECTIONS = {
    "Start": ("docs/start", "install tutorial concepts comparison from-slurm from-mesos *"),
    "Run work": (
        "docs/work",
        "commands workdir packages ssh batches sweeps report curves training gangs mpi services configuration cron "
        "terminal page "
        "resources gpus placement containers *",
    ),
    "Python": ("docs/python", "calls commands actors schedulers simulator *"),
    "Integrations": ("docs/python/integrations", "*"),
    "Examples": ("examples", "*/README"),
    "Operate": ("docs/operate", "lab production configuration isolation keys teams quotas monitoring maintenance *"),
    "Reference": ("docs", "reference/job-files reference/python-api reference/cli reference/settings * reference/*"),
    "Internals": ("docs/internals", "architecture *"),
    "Project": (".", "CHANGELOG benchmarks/README SECURITY CONTRIBUTING scripts/README tests/rig/README"),
}
"""The navigation: each section's folder, and patterns for its pages in their order."""

sys.path.append(str(ROOT / "docs"))

project = "mesos-actor"
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon", "autodoc_lists"]
root_doc = "README"
include_patterns = PAGES
myst_heading_anchors = 4
default_role = "code"
add_module_names = False
autoclass_content = "both"
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
maximum_signature_line_length = 88
toc_object_entries_show_parents = "hide"
html_theme = "furo"
html_title = project
html_show_copyright = False
html_copy_source = False


def _add_navigation(_app: Any, page: str, source: list[str]) -> None:
    if page != root_doc:
        return
    for caption, (folder, patterns) in SECTIONS.items():
        found = (path for pattern in patterns.split() for path in sorted((ROOT / folder).glob(f"{pattern}.md")))
        names = "\n".join(str(path.relative_to(ROOT)) for path in dict.fromkeys(found))
        source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{names}\n```\n"


def _keep_builtin_type(_app: Any, doctree: Any) -> None:
    """Sphinx would take the `type` of an annotation for any attribute of that name, such as `ContainerSpec.type`."""
    for reference in doctree.findall(lambda node: node.tagname == "pending_xref"):
        if reference.get("reftarget") == "type":
            reference.attributes.pop("refspecific", None)


def setup(app: Any) -> None:
    """Add the navigation to the first page, and correct the links of annotations."""
    app.connect("doctree-read", _keep_builtin_type)
    app.connect("source-read", _add_navigation)
