"""Reads a procedure's commands from the manual, so that a test runs what the page says."""

import os
import re

TREE = os.path.join(os.path.dirname(os.path.realpath(__file__)), "../..")


def section_of(page: str, heading: str) -> str:
    with open(os.path.join(TREE, page), encoding="utf-8") as file:
        [section] = re.findall(rf"^#+ {heading}\n(.*?)(?=^#|\Z)", file.read(), re.MULTILINE | re.DOTALL)
    return section


def commands_of(text: str) -> list[str]:
    return re.findall(r"^ {4,}(\S.*)", text, re.MULTILINE)


def steps_of(page: str, heading: str) -> list[list[str]]:
    """The commands of each numbered step in that section."""
    return [commands_of(step) for step in re.split(r"^\d\. ", section_of(page, heading), flags=re.MULTILINE)[1:]]
