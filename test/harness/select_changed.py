#!/usr/bin/env python3
"""select_changed.py DIRECTORY: selects the work of `test/run changed`, and says what it leaves out.

The changes are those since the commit CORRAL_BASE. By default they are the uncommitted ones, or else those of the last
commit. Untracked files always count. Each field of Selection is written to DIRECTORY as a list."""

import collections
import dataclasses
import json
import os
import pathlib
import re
import subprocess
import sys

sys.path.append(os.path.join(os.path.dirname(os.path.realpath(__file__)), "../lint"))

from changes import TREE, added_files, git, is_python, untracked_files  # noqa: E402

# The first pattern that matches the start of a path names the targets to build, and the tests to run.
RULES = [
    (r"test/sim/(cluster|rejoin|liveness)/", "corral-sim test_simulation", "simulated_clusters|test_simulation"),
    (r"test/sim/(kernel|names)/", "test_kernel_model", "test_kernel_model"),
    (r"test/dlm/sim/", "test_dlm_sim", "test_dlm_sim"),
    (r"(test/)?fs/scrub/", "test_scrub", "test_scrub"),
    (r"test/fs/core/", "test_fs", "test_fs(_golden)?"),
    (r"test/(?=base|journal|dlm|fence|fs|tools)(?:\w+/)*(\w+)/", r"test_\1", r"test_\1(_golden|_sim)?"),
    (r"test/(sim|interop)/.*\.(cpp|h)$", r"test_\1", r"test_\1"),
    (r"test/differential/late", "e2e_programs", "e2e_late_effects(_single)?"),
    (r"test/differential/", "e2e_programs", "e2e_differential"),
    (r"test/posix/", "programs", "e2e_conformance"),
    (r"test/e2e/support\.py", "programs", "e2e_operations"),
    (r"test/e2e/(?:\w+/)?(?!kill_loop|walkthrough)(\w+)\.py", "e2e_programs", r"e2e_\1"),
    (r"test/(run|release-check|search|harness/|lint/)", "", "runner"),
    (r"test/seeds", "all e2e_programs", "recorded_seeds"),
    (r"(?:fs|tools)/(control|doctor|image|mkfs)/(?!cli/)", r"test_\1", r"test_\1"),
    (r"tools/qualify/", "e2e_programs", "e2e_qualify"),
    (r"tools/adopt/", "test_offline", "test_offline"),
    (r"tools/(demo/|quickstart)", "programs", "e2e_quickstart"),
    (r"deploy/(csi|proxmox)/", "programs corral-csi", r"e2e_\1(_ownership|_snapshots|_guests)?"),
    (r"base/disk/iscsi/", "test_disk test_iscsi", "test_(disk|iscsi)"),
    (r"dlm/cluster/", "test_cluster", "test_cluster(_sim)?"),
    (r"(?:base|journal|fs)/(disk|ondisk|offline|fsck)/", r"test_\1", r"test_\1"),
    # Much of these libraries runs only in a cluster or under a mount.
    (r"(?:fs/)?(dlm|fence|journal|node)/", r"test_\1 corral-sim", r"test_\1|simulated_clusters"),
    (r"fs/core/", "test_fs corral-sim programs", "test_fs|simulated_clusters|e2e_operations"),
    (r"fs/fuse/", "test_fuse corral-sim programs", "test_fuse|simulated_clusters|e2e_operations"),
    (r"fs/mount/", "test_mount e2e_programs", "test_mount|e2e_lifecycle"),
    (r"fs/services/", "test_services programs", "(test|e2e)_services"),
    (r"tools/.*\.(cpp|h)$", "test_programs", "test_programs"),
    (r"(\w+)/.*\.(cpp|h)$", r"test_\1", r"test_\1"),
]


@dataclasses.dataclass
class Selection:
    sources: set[str] = dataclasses.field(default_factory=set)  # for clang-format
    python: set[str] = dataclasses.field(default_factory=set)  # for flake8 and mypy
    targets: set[str] = dataclasses.field(default_factory=set)  # for ninja
    tests: set[str] = dataclasses.field(default_factory=set)  # for ctest
    cases: set[str] = dataclasses.field(default_factory=set)  # a Catch2 program, and the stem of one of its files


class Build:
    def __init__(self, directory: pathlib.Path) -> None:
        listing = subprocess.check_output(["ctest", "--show-only=json-v1"], cwd=directory)
        self.tests = [test["name"] for test in json.loads(listing)["tests"]]
        self.targets_of: dict[str, set[str]] = collections.defaultdict(set)
        for entry in json.loads((directory / "compile_commands.json").read_text()):
            unit = pathlib.Path(entry["file"])
            for source in includes(unit) if unit.parent.name == "unity" else [os.path.relpath(unit, TREE)]:
                self.targets_of[source].update(re.findall(r" -o \S*CMakeFiles/([^/]+)\.dir/", entry["command"]))

    def compilers_of(self, path: str) -> set[str]:
        """The targets that compile a source. One source that includes it stands for a header."""
        if path.endswith(".h"):
            sources = (source for source in (path[:-1] + "cpp", *self.targets_of) if (TREE / source).exists())
            path = next((source for source in sources if path in includes(TREE / source)), path)
        return self.targets_of.get(path, set())


def includes(source: pathlib.Path) -> list[str]:
    return re.findall(r'^#include "(.*?)"', source.read_text(), re.MULTILINE)


def changed_files() -> list[str]:
    def since(commit: str) -> list[str]:
        return git("diff", "--name-only", "--no-renames", commit, "--").splitlines()

    base = os.environ.get("CORRAL_BASE")
    return (since(base) if base else since("HEAD") or since("HEAD~")) + untracked_files()


def select_tests(path: str, build: Build, selection: Selection) -> bool:
    """Returns whether a test covers the file."""
    compilers = build.compilers_of(path)
    selection.targets |= compilers
    programs = compilers & set(build.tests)
    # ctest divides a program by tags, so none of its tests need have all the cases of one file.
    if path.endswith("_test.cpp") and (native := {name for name in programs if name.startswith("test_")}):
        selection.cases |= {f"{program} {pathlib.Path(path).stem}" for program in native}
        return True
    tests = set(programs)
    for pattern, targets, wanted in RULES:
        if match := re.match(pattern, path):
            if found := {name for name in build.tests if re.fullmatch(match.expand(wanted), name.partition(".")[0])}:
                selection.targets.update(match.expand(targets).split())
                tests |= found
            break
    selection.tests |= tests
    return bool(tests)


def has_valid_syntax(path: str) -> bool:
    """Only scripts are parsed. Old ones get no linter, and many have no quick test."""
    if is_python(path):
        return subprocess.run([sys.executable, "-m", "ast", path], cwd=TREE, stdout=subprocess.DEVNULL).returncode == 0
    if path.endswith(".sh") or re.match(rb"#!.*\b(ba)?sh\b", (TREE / path).read_bytes()):
        return subprocess.run(["bash", "-O", "extglob", "-n", path], cwd=TREE).returncode == 0
    return True


def main() -> None:
    changed = changed_files()
    present = [path for path in changed if (TREE / path).is_file()]
    if broken := [path for path in present if not has_valid_syntax(path)]:
        sys.exit(f"syntax errors in {', '.join(broken)}")
    build = Build(TREE / "build/release")
    selection = Selection(sources={path for path in present if path.endswith((".cpp", ".h"))},
                          python=set(filter(is_python, present)) & set(added_files()))
    for path in changed:
        if not path.endswith(".md") and not select_tests(path, build, selection):
            print(f"SKIPPED: no single test covers {path}")
    for name, entries in dataclasses.asdict(selection).items():
        pathlib.Path(sys.argv[1], name).write_text("".join(f"{entry}\n" for entry in sorted(entries)))
    print(f"selected: {', '.join(sorted(selection.tests | selection.cases)) or 'no test'}")
    others = len(build.tests) - len(selection.tests)
    print(f"SKIPPED: the other {others} tests, and the build of code that only they use")


if __name__ == "__main__":
    main()
