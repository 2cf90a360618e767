"""Replaces the generated regions of the manual. A region is the text between `<!-- figures: NAME -->` and `<!-- end -->`."""

import re
import textwrap
from collections.abc import Mapping
from pathlib import Path

from servers import Failure

from . import tables
from .results import Results

# The regions of each page, in their order.
REGIONS = {
    "README.md": ["headline"],
    "docs/benchmarks.md": [
        "run",
        *("puts", "levels", "tracing", "restart", "locks", "transactions", "feed"),
        *("openraft-disk", "openraft-memory", "independent-puts", "independent-openraft", "etcd-transactions", "etcd-watchers"),
        *("collector", "searches", "cluster", "growth", "tlc", "symmetry", "actors", "proofs"),
    ],
}
BEGIN = re.compile(r"^<!-- figures: (\S+) -->$", re.MULTILINE)
REGION = re.compile(rf"{BEGIN.pattern}\n(?:(?!<!-- figures:).*\n)*?<!-- end -->$", re.MULTILINE)


def replace(text: str, contents: Mapping[str, str]) -> str:
    """Fails unless the text has exactly the regions of `contents`."""
    if not BEGIN.findall(text) == REGION.findall(text) == list(contents):
        raise Failure(f"expected the regions {list(contents)}, each with its end, but found {BEGIN.findall(text)}")
    # Without the empty lines, some renderers of Markdown would take a comment for a part of the table.
    return REGION.sub(lambda region: f"<!-- figures: {region[1]} -->\n\n{contents[region[1]]}\n<!-- end -->", text)


def updated(root: Path, results: Results | None) -> dict[Path, str]:
    """The new text of each page. Without results, the regions are empty."""
    pages = {}
    for page, names in REGIONS.items():
        contents = {name: tables.render(results, name) if results else "" for name in names}
        try:
            pages[root / page] = replace((root / page).read_text(), contents)
        except Failure as failure:
            raise Failure(f"{page}: {failure}") from failure
    return pages


def write(root: Path, results: Results) -> None:
    """Writes all pages, or none if one lacks a region."""
    for path, text in updated(root, results).items():
        path.write_text(text)


def write_some(root: Path, results: Results) -> None:
    """Writes only the tables that `results` has. Each states its conditions, because the page's conditions are those of another run."""
    facts = "; ".join(f"{name} {value}" for name, value in results.facts.items())
    conditions = textwrap.fill(f"This table is from a separate run: {facts}.", 150, break_on_hyphens=False)

    def rewrite(region: re.Match[str]) -> str:
        name = region[1]
        return replace(region[0], {name: f"{tables.render(results, name)}\n{conditions}\n"}) if name in results.samples else region[0]

    for path in updated(root, None):
        path.write_text(REGION.sub(rewrite, path.read_text()))
