"""Reads the section "Setup" of a page in docs/integrations as a list of steps.

A step is a paragraph that starts with "On every node" or "On one node", and the block after it. An indented block holds
commands. A fenced block holds the file that the paragraph names last."""

import collections
import pathlib
import re

DOCS = pathlib.Path(__file__).resolve().parent.parent.parent / "docs" / "integrations"
BLOCK = re.compile(r"^```\w*\n(?P<file>(?s:.*?))^```\n|(?P<commands>(?:^ {4}.*\n)+)", re.MULTILINE)

# `path` is None for commands.
Step = collections.namedtuple("Step", "everywhere path text")


def section(page, title):
    return (DOCS / page).read_text().partition(f"\n## {title}\n")[2].partition("\n## ")[0]


def setup(page):
    text, steps, end = section(page, "Setup"), [], 0
    for block in BLOCK.finditer(text):
        paragraph = text[end:block.start()].strip().split("\n\n")[-1]
        end = block.end()
        assert paragraph.startswith(("On every node", "On one node")), f"{page} does not say where: {paragraph}"
        path = re.findall(r"`(/[^`]+)`", paragraph)[-1] if block["file"] else None
        steps.append(Step(paragraph.startswith("On every"), path, block["file"] or block["commands"]))
    assert steps, f"{page} has no setup"
    return steps


def packages(page):
    lines = re.findall(r"apt-get install (.*)", section(page, "Setup"))
    return [word for line in lines for word in line.split() if not word.startswith("-")]
