"""Lists the working tree's changes since the linters' baseline commit. Older code is not linted."""

import functools
import os
import pathlib
import re
import subprocess
import sys
import tempfile
from typing import Any

TREE = pathlib.Path(__file__).resolve().parents[2]
SINCE = os.environ.get("CORRAL_SINCE", "a9f3277")


def git(*arguments: str, **how: Any) -> str:
    done = subprocess.run(["git", "-c", "core.quotePath=false", *arguments], cwd=TREE, capture_output=True, text=True,
                          errors="replace", **how)
    if done.returncode != 0:
        sys.exit(f"{done.stderr}The comparison needs a clone that has this commit and its history.")
    return done.stdout


def is_python(path: str) -> bool:
    if not (TREE / path).is_file():
        return False
    with open(TREE / path, "rb") as file:
        first = file.readline(100)
    return path.endswith(".py") or (first.startswith(b"#!") and b"python" in first)


def untracked_files() -> list[str]:
    return git("ls-files", "--others", "--exclude-standard").splitlines()


@functools.cache
def baseline() -> str:
    """The tree of that commit, with each file at its present path. The moves are followed commit by commit, because
    git does not recognize a file that was moved in one commit and much changed in others."""
    entries = {path: entry for entry, path in (line.split("\t") for line in git("ls-tree", "-r", SINCE).splitlines())}
    for line in git("log", "--reverse", "--format=", "--name-status", "--find-renames=30%", "-l0", "--diff-filter=R",
                    f"{SINCE}..HEAD").splitlines():
        _, old, new = line.split("\t")
        if old in entries:
            entries[new] = entries.pop(old)
    with tempfile.TemporaryDirectory() as directory:
        environment = {**os.environ, "GIT_INDEX_FILE": f"{directory}/index"}
        git("update-index", "--index-info", env=environment,
            input="".join(f"{entry}\t{path}\n" for path, entry in entries.items()))
        return git("write-tree", env=environment).strip()


def added_files() -> list[str]:
    """Moved files do not count as added."""
    added = git("diff", "--name-only", "--find-renames", "--diff-filter=A", baseline(), "--")
    return added.splitlines() + untracked_files()


def changed_lines(suffixes: tuple[str, ...]) -> dict[str, dict[int, str]]:
    """The added and changed lines of each file, by line number."""
    changed: dict[str, dict[int, str]] = {}
    patterns = ["*" + suffix for suffix in suffixes]
    diff = git("diff", "--unified=0", "--find-renames", "--no-prefix", "--no-ext-diff", baseline(), "--", *patterns)
    for part in re.split(r"^diff --git .*\n", diff, flags=re.MULTILINE):
        name = re.search(r"^\+\+\+ (.*)", part, re.MULTILINE)
        for hunk in re.finditer(r"^@@ \S+ \+(\d+).*\n((?:[-+\\].*\n)*)", part, re.MULTILINE):
            added = [line[1:] for line in hunk[2].split("\n") if line.startswith("+")]
            if name and added:
                changed.setdefault(name[1], {}).update(enumerate(added, int(hunk[1])))
    for path in untracked_files():
        if path.endswith(suffixes):
            changed[path] = dict(enumerate((TREE / path).read_text().split("\n"), 1))
    return changed
