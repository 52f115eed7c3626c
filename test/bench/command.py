"""Runs the commands of a benchmark."""

import shlex
import subprocess


def run(*command, timeout=3600, stderr=subprocess.PIPE, **options):
    """Returns the standard output. If the command fails, the benchmark exits and shows the command's output."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=stderr, text=True,
                          timeout=timeout, **options)
    if done.returncode != 0:
        raise SystemExit(f"{shlex.join(map(str, command))}: exit {done.returncode}\n{done.stdout}{done.stderr or ''}")
    return done.stdout
