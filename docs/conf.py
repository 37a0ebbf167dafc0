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
    "Run commands and batches": (
        "docs/work",
        "commands workdir packages batches sweeps training gangs mpi cron elastic",
    ),
    "Run services": ("docs/work", "services configuration discovery autoscaling volumes stores deploying"),
    "Choose resources and hosts": ("docs/work", "resources memory gpus placement containers queue"),
    "Watch and debug jobs": ("docs/work", "terminal page report curves ssh notify resident"),
    "Use Slurm's commands": ("docs/work", "slurm slurm-steps"),
    "Python": ("docs/python", "calls commands actors schedulers simulator *"),
    "Integrations": ("docs/python/integrations", "*"),
    "Examples": ("examples", "*/README"),
    "Set up a cluster": ("docs/operate", "lab production configuration isolation networks keys teams quotas"),
    "Operate a cluster": ("docs/operate", "monitoring health troubleshooting maintenance removing-hosts recovery"),
    "Add and plan capacity": ("docs/operate", "pools providers ephemeral what-if"),
    "Reference": ("docs", "reference/job-files reference/python-api reference/cli reference/settings * reference/*"),
    "Internals": (
        "docs/internals",
        "architecture state registry scheduler tasks jobs workers values hosts connections flow command-line",
    ),
    "Contribute": (
        ".",
        "CONTRIBUTING docs/internals/recipes docs/internals/testing docs/internals/formats docs/internals/releasing "
        "scripts/README tests/rig/README",
    ),
    "Project": (".", "CHANGELOG benchmarks/README SECURITY"),
}
"""The navigation: each section's folder, and patterns for its pages in their order."""

sys.path.append(str(ROOT / "docs"))

project = "mesos-actor"
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon", "autodoc_lists"]
root_doc = "README"
include_patterns = PAGES
myst_heading_anchors = 4
smartquotes_action = "qe"  # the default would turn the two hyphens of an option into a dash
default_role = "code"
add_module_names = False
autoclass_content = "both"
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
maximum_signature_line_length = 88
toc_object_entries_show_parents = "hide"
html_theme = "furo"
html_title = project
html_search_scorer = str(ROOT / "docs/search_scorer.js")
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
