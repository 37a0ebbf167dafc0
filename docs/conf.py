"""Sphinx settings for `scripts/generate/docs`. The source directory is the checkout, so relative links work."""

import re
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


def sections() -> dict[str, list[str]]:
    """Return the navigation, which is the README's table of pages: each subject with its files."""
    table = (ROOT / "README.md").read_text().partition("\n## Documentation\n")[2]
    rows = re.findall(r"^\| (.+?) \| (\[.*) \|$", table, re.MULTILINE)
    return {caption: re.findall(r"\]\((\S+\.md)\)", links) for caption, links in rows}


def _add_navigation(_app: Any, page: str, source: list[str]) -> None:
    if page != root_doc:
        return
    for caption, pages in sections().items():
        names = "\n".join(pages)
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
