#!/usr/bin/env python3
"""Compares the wire protocol with the last release's: that release must be supported, and a change to the kinds of
messages must raise the version. A new field, or a new meaning of one, needs that too, but only a reader can see it."""

import itertools
import re
import sys
from collections.abc import Callable

from changes import TREE, git

ENUMERATORS = r"enum class \w+[^{;]*\{(.*?)\}"
BYTE_CONSTANTS = r"constexpr std::uint8_t (.*?);"
# The end of a file's path, and the patterns that list its kinds of messages.
DEFINITIONS = {
    "net/link.h": [ENUMERATORS],
    "membership_message.h": [ENUMERATORS],
    "dlm/message.h": [ENUMERATORS, r"std::variant<(.*?)>"],
    "dlm/mode.h": [ENUMERATORS],
    "dlm/range.h": [ENUMERATORS],
    "tls_links.cpp": [BYTE_CONSTANTS],
    "file_notices.cpp": [BYTE_CONSTANTS],
    "locks/peers.h": [ENUMERATORS],
    "obstacle.h": [ENUMERATORS],
    "service_board.cpp": [r'\{(?:"type",|\.type =) "(.*?)"'],  # as release 0.4.0 writes them, and as a struct
}
Reader = Callable[[str], str]


def find(ending: str, listing: str) -> str:
    paths = [path for path in listing.splitlines() if f"/{path}".endswith(f"/{ending}")]
    if len(paths) != 1:
        sys.exit(f"test/lint/wire_versions.py: {len(paths)} files are named {ending}; update this script")
    return paths[0]


def read_present(ending: str) -> str:
    return (TREE / find(ending, git("ls-files"))).read_text()


def read_released(ending: str) -> str:
    commit = (TREE / "test/releases").read_text().split()[-2]
    return git("show", f"{commit}:{find(ending, git('ls-tree', '-r', '--name-only', commit))}")


def versions(read: Reader) -> range:
    numbers = dict(re.findall(r"(k\w+) = (\d+);", read("protocol_versions.h")))
    newest = int(numbers["kProtocolVersion"])
    return range(newest - int(numbers["kOlderProtocols"]), newest + 1)


def kinds(read: Reader, ending: str) -> list[str]:
    """They are in the order of the source, which gives many of them their numbers."""
    source = re.sub(r"//.*", "", read(ending))
    lists = [found for pattern in DEFINITIONS[ending] for found in re.findall(pattern, source, re.DOTALL)]
    if not lists:
        sys.exit(f"test/lint/wire_versions.py: {ending} defines no message; update this script")
    return [kind.strip() for kind in ",".join(lists).split(",") if kind.strip()]


def violations(released: Reader, present: Reader) -> list[str]:
    last, supported = versions(released)[-1], versions(present)
    if last not in supported:
        return [f"version {last} of the last release is not supported: raise kOlderProtocols"]
    if supported[-1] > last:
        return []
    return [f"{ending}: `{now}` stands where version {last} has `{then}`: raise kProtocolVersion"
            for ending in DEFINITIONS
            for then, now in itertools.zip_longest(kinds(released, ending), kinds(present, ending), fillvalue="nothing")
            if then != now]


if __name__ == "__main__":
    sys.exit("\n".join(violations(read_released, read_present)) or 0)
