"""Reads the figures that docs/reference/performance.md has."""

import re
from pathlib import Path

TREE = Path(__file__).resolve().parents[2]
PAGE = TREE / "docs/reference/performance.md"


def column(command: str, title: str) -> dict[str, float]:
    """One column of the table below the command that starts so, by the rows' labels."""
    table = re.search(rf"^    test/bench/{re.escape(command)}.*\n\n((?:\|.*\n)+)", PAGE.read_text(), re.M)
    if table is None:
        raise SystemExit(f"{PAGE} has no table for test/bench/{command}")
    header, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in table[1].splitlines())
    return {re.sub(r"`|, (transactions/)?s$", "", row[0]): float(row[header.index(title)]) for row in rows}
