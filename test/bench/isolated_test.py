"""Runs a test whose output has a benchmark's figures."""

import os
import subprocess
from pathlib import Path

TREE = Path(__file__).resolve().parents[2]


def output_of_test(script: str, tests: list[str], **settings: str) -> str:
    """Exits if the test fails."""
    done = subprocess.run([TREE / "test/support/isolated", "--own-network", "--in-memory", TREE / script, *tests],
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          env={"CORRAL_TOOLS": str(TREE / "build/release/tools"), **os.environ, **settings})
    if done.returncode != 0:
        raise SystemExit(f"{script}: exit {done.returncode}\n{done.stdout}")
    return done.stdout
