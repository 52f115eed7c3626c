#!/usr/bin/env python3
"""Checks that no two C++ files define a type of the same qualified name.

No compiler or linker reports that violation of the one-definition rule. The linker keeps one type's constructors and
destructor for both, which corrupts memory wherever they are not inlined. The search relies on the format."""

import collections
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterator

TREE = pathlib.Path(__file__).resolve().parents[2]
NAMESPACE = re.compile(r"namespace ?([\w:]*) \{$")
# A specialization has "<" after its name, and does not match.
DEFINITION = re.compile(r"(?:struct|class|union|enum(?: class)?) (?:\[\[\w+\]\] )?([\w:]+)(?: final)?(?: \{| :)")


def types_with_linkage(text: str) -> Iterator[tuple[str, int]]:
    namespaces: list[str] = []
    for number, line in enumerate(text.splitlines(), 1):
        if opened := NAMESPACE.match(line):
            namespaces.append(opened[1])
        elif line.startswith("}  // namespace"):
            del namespaces[-1:]
        elif (defined := DEFINITION.match(line)) and all(namespaces):
            yield "::".join([*namespaces, defined[1]]), number


def main() -> int:
    places = collections.defaultdict(list)
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.h", "*.cpp"]
    for name in subprocess.check_output(listing, cwd=TREE, text=True).splitlines():
        if (TREE / name).is_file():
            for type_name, line in types_with_linkage((TREE / name).read_text()):
                places[type_name].append(f"{name}:{line}")
    duplicates = {type_name: found for type_name, found in places.items() if len(found) > 1}
    for type_name, found in duplicates.items():
        print(f"{type_name} is defined in {' and '.join(found)}; rename one of them")
    return 1 if duplicates else 0


if __name__ == "__main__":
    sys.exit(main())
