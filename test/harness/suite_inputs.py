"""suite_inputs.py SUITE COMMIT: exits with 0 if no change since the commit affects the suite, and else names one.

A file affects every suite unless a table here says otherwise, so a forgotten file costs time and hides no fault."""

import os
import subprocess
import sys

sys.path.append(os.path.join(os.path.dirname(os.path.realpath(__file__)), "../lint"))

from changes import TREE, git, untracked_files  # noqa: E402

RUNNER = ("test/run", "test/harness/suites.sh", "tools/install-dependencies")
# These suites read nothing else.
ONLY_INPUTS = {
    "model": ("docs/model/", *RUNNER),
    "page": ("deploy/cockpit/", "LICENSE", *RUNNER),
}
# These take seconds, and any file affects them.
LINTERS = "format perl docs python"
TIDY = "tidy tidy-changed"
CPP_TESTS = f"unit release asan sweeps {TIDY}"
# They run the manual's commands, compare the man pages with --help, or install the manual.
MANUAL = "e2e release asan package"
# Other suites run fsck only to judge a volume that they have written.
FSCK = f"{CPP_TESTS} e2e interop upgrades package cockpit story systemd planted"

# The suites that a file affects. The longest prefix of its path counts.
AFFECTED = {
    ".ci/": "",
    ".github/": "",
    ".clang-format": "",
    ".clang-tidy": TIDY,
    ".clangd": "",
    "CHANGELOG.md": MANUAL,
    "README.md": MANUAL,
    "SECURITY.md": MANUAL,
    "docs/": MANUAL,
    "docs/guide/services.md": f"{MANUAL} systemd",
    "docs/integrations/kubernetes.md": f"{MANUAL} kubernetes",
    "docs/integrations/nfs.md": f"{MANUAL} fileservers",
    "docs/integrations/samba.md": f"{MANUAL} fileservers",
    "fs/fsck/": FSCK,
    "tools/fsck_corral": FSCK,
    "deploy/helm/": "e2e kubernetes",
    "deploy/kubernetes/": "e2e kubernetes",
    "deploy/cockpit/": "cockpit package",
    "deploy/csi/": f"e2e tsan systemd kubernetes {TIDY}",
    "deploy/proxmox/": "e2e kernel package",
    "test/fileservers/": "fileservers",
    "test/fuzz/": f"fuzz {TIDY}",
    "test/guests/": "guests",
    "test/deploy/kubernetes/": "kubernetes systemd",
    "test/load/bystanders.py": "bystanders",
    "test/package/": "package",
    "test/planted/": f"{CPP_TESTS} planted",
    "test/deploy/proxmox/": "e2e kernel package",
    "test/proxmox/": "e2e",
    "test/release-check": "unit",
    "test/releases": f"upgrades {TIDY}",
    "test/harness/runner_test.py": "unit",
    "test/search": "unit e2e release",
    "test/seeds": "e2e release",
    "test/harness/select_changed.py": "unit",
    "test/harness/suite_inputs.py": "unit",
    "test/lint/tidy": TIDY,
    # mount-history judges real mounts with the simulator's checkers.
    "test/sim/": f"{CPP_TESTS} planted e2e load tsan",
    "test/base/": f"{CPP_TESTS} e2e tsan",
    "test/dlm/": CPP_TESTS,
    "test/fence/": CPP_TESTS,
    "test/fs/": f"{CPP_TESTS} e2e",
    "test/fs/control/": f"{CPP_TESTS} tsan",
    "test/journal/": CPP_TESTS,
    "test/tools/": f"{CPP_TESTS} tsan",
}


def affects(path: str, suite: str) -> bool:
    if path == "test/release-passes":
        return False
    if suite in ONLY_INPUTS:
        return path.startswith(ONLY_INPUTS[suite])
    prefix = max(filter(path.startswith, AFFECTED), key=len, default=None)
    return prefix is None or suite in f"{LINTERS} {AFFECTED[prefix]}".split()


def main(suite: str, commit: str) -> int:
    if subprocess.run(["git", "cat-file", "-e", f"{commit}^{{commit}}"], cwd=TREE, capture_output=True).returncode:
        print("this clone does not have that commit")
        return 1
    changed = git("diff", "--name-only", "--no-renames", commit, "--").splitlines() + untracked_files()
    causes = [path for path in changed if affects(path, suite)]
    if causes:
        print(f"affected by {causes[0]}" + (f" and {len(causes) - 1} more" if causes[1:] else ""))
    return 1 if causes else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
