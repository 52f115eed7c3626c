#!/usr/bin/env python3
"""select_changed.py DIRECTORY: selects the work of `test/run changed`, and says what it leaves out.

The changes are those since the commit CORRAL_BASE. By default they are the uncommitted ones, or else those of the last
commit. Four lists are written to DIRECTORY: sources (C++), python, targets (for ninja) and tests (for ctest)."""

import json
import os
import pathlib
import re
import subprocess
import sys

from changes import TREE, added_files, git, is_python, untracked_files

BUILD = TREE / "build/release"
# The first pattern that matches the start of a path names the target to build, and the test to run.
RULES = [
    (r"test/unit/(\w+)/", r"test_\1", r"test_\1"),
    (r"test/sim/cluster/.*_test", "test_simulation", "test_simulation"),
    (r"test/sim/cluster/", "corral-sim", "fresh_seeds"),
    (r"test/sim/kernel/", "test_kernel_model", "test_kernel_model"),
    (r"test/sim/dlm/", "test_dlm_sim", "test_dlm_sim"),
    (r"test/sim/crash", "test_sim", "test_sim_(crash|cuts)"),
    (r"test/(sim|front|iscsi|programs|interop)/.*\.(cpp|h)$", r"test_\1", r"test_\1"),
    (r"test/differential/", "e2e_programs", "e2e_differential"),
    (r"test/posix/", "programs", "e2e_conformance"),
    (r"test/e2e/(?!kill_loop|walkthrough)(\w+)\.py", "e2e_programs", r"e2e_\1(\.[0-9]+)?"),
    (r"tools/(doctor|image|mkfs)/(?!cli/)", r"test_\1", r"test_\1"),
    (r"tools/qualify/", "e2e_programs", "e2e_qualify"),
    (r"tools/adopt/", "test_offline", "test_offline"),
    (r"tools/demo/", "programs", "e2e_quickstart"),
    (r"tools/.*\.(cpp|h)$", "test_programs", "test_programs"),
    (r"integrations/(csi|proxmox)/", "e2e_programs", r"e2e_\1(_ownership|_guests.*)?"),
    (r"(\w+)/.*\.(cpp|h)$", r"test_\1", r"test_\1"),
]


def changed_files() -> list[str]:
    def since(commit: str) -> list[str]:
        return git("diff", "--name-only", commit, "--").splitlines() + untracked_files()

    base = os.environ.get("CORRAL_BASE")
    return since(base) if base else since("HEAD") or since("HEAD~")


def closest(path: str, known: list[str]) -> tuple[str, list[str]]:
    """Returns the target and its tests, of which there may be none."""
    for pattern, target, test in RULES:
        if match := re.match(pattern, path):
            return match.expand(target), [name for name in known if re.fullmatch(match.expand(test), name)]
    return "", []


def main() -> None:
    listing = subprocess.check_output(["ctest", "--show-only=json-v1"], cwd=BUILD)
    known = [test["name"] for test in json.loads(listing)["tests"]]
    lists: dict[str, set[str]] = {name: set() for name in ("sources", "python", "targets", "tests")}
    for path in changed_files():
        if path.endswith((".cpp", ".h")) and (TREE / path).exists():
            lists["sources"].add(path)
        elif is_python(path) and path in added_files():
            lists["python"].add(path)
        target, tests = closest(path, known)
        if tests:
            lists["targets"].add(target)
            lists["tests"].update(tests)
        elif not path.endswith(".md"):
            print(f"SKIPPED: no single test covers {path}")
    for name, entries in lists.items():
        pathlib.Path(sys.argv[1], name).write_text("".join(f"{entry}\n" for entry in sorted(entries)))
    print(f"selected: {' '.join(sorted(lists['tests'])) or 'no test'}")
    print(f"SKIPPED: the other {len(known) - len(lists['tests'])} tests, and the build of code that only they use")


if __name__ == "__main__":
    main()
