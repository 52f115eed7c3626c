#!/usr/bin/env python3
"""Checks that all includes point one way. The linker cannot: it accepts an upward use of an inline function."""

import os
import re
import sys

from changes import TREE, git

# From the bottom up. A file belongs to the longest prefix of its path, and may include its own layer and those below.
LAYERS = """
    base/ base/async/ base/memory/ base/process/ base/ondisk/ base/disk/
    journal/ journal/offline/
    dlm/cluster/ dlm/
    fence/
    fs/core/ fs/fsck/ fs/scrub/ fs/snapshot/ fs/node/
    fs/fuse/kernel/ fs/fuse/loss/ fs/fuse/state/ fs/fuse/cache/ fs/fuse/requests/ fs/fuse/
    fs/control/ fs/services/
    fs/mount/events/ fs/mount/options/ fs/mount/host/ fs/mount/users/ fs/mount/insight/ fs/mount/handover/
    fs/mount/incarnation/ fs/mount/console/ fs/mount/lifecycle/
    tools/cmake/ tools/input/ tools/mkfs/ tools/adopt/ tools/image/ tools/doctor/ tools/qualify/ tools/
    deploy/csi/
    test/ docs/
""".split()
INCLUDE = re.compile(r'\s*#\s*include\s*["<](.*?)[">]')


def layer_of(path: str) -> str:
    return max(filter(path.startswith, LAYERS), key=len, default="")


def violations(sources: dict[str, str]) -> list[str]:
    """Takes the contents of all C++ files, by path."""
    if homeless := [path for path in sources if not layer_of(path)]:
        return [f"{path} is in no layer: move it, or add its directory to test/lint/layers.py" for path in homeless]
    found = []
    for path, text in sources.items():
        for number, line in enumerate(text.splitlines(), 1):
            if not (include := INCLUDE.match(line)):
                continue
            candidates = [os.path.normpath(os.path.join(start, include[1])) for start in (os.path.dirname(path), "")]
            own, used = layer_of(path), layer_of(next((name for name in candidates if name in sources), path))
            if LAYERS.index(used) > LAYERS.index(own):
                found.append(f"{path}:{number}: {own} must not include the higher layer {used}")
    return found


if __name__ == "__main__":
    paths = git("ls-files", "--cached", "--others", "--exclude-standard", "*.cpp", "*.h").splitlines()
    sys.exit("\n".join(violations({path: (TREE / path).read_text() for path in paths if (TREE / path).exists()})) or 0)
