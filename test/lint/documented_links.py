#!/usr/bin/env python3
"""Checks that every link in the docs points to an existing page and heading, and that every page of docs/ that a source
file cites exists."""

import pathlib
import re
import subprocess
import sys

TREE = pathlib.Path(__file__).resolve().parents[2]
LINK = re.compile(r"\]\(([^)#\s]*)(?:#([^)\s]*))?\)")
NAMED = re.compile(r"\bdocs/[\w/.-]+\.(?:md|json|pml|h)\b")


def anchors(page):
    """The anchors of the headings, as GitHub forms them: lower case, hyphens for spaces, no punctuation."""
    headings = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def broken_links(page):
    for path, anchor in LINK.findall(page.read_text()):
        if "://" in path:
            continue
        target = (page.parent / path).resolve() if path else page
        if not target.exists():
            yield f"there is no {path}"
        elif anchor and anchor not in anchors(target):
            yield f"{target.name} has no heading #{anchor}"


def main():
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    files = subprocess.run(listing, cwd=TREE, capture_output=True, text=True, check=True).stdout.split("\n")
    wrong = []
    for file in (TREE / name for name in files if name):
        if not file.is_file():
            continue
        if file.suffix == ".md":
            wrong += [f"{file.relative_to(TREE)}: {what}" for what in broken_links(file)]
        text = file.read_text(errors="replace")
        wrong += [f"{file.relative_to(TREE)}: there is no {name}" for name in set(NAMED.findall(text))
                  if not (TREE / name).exists()]
    print("\n".join(wrong), end="\n" if wrong else "")
    sys.exit(1 if wrong else 0)


if __name__ == "__main__":
    main()
