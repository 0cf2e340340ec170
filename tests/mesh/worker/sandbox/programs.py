"""Programs and secrets for commands in a sandbox."""

from __future__ import annotations

import sys

FETCH = f"{sys.executable} -c 'import sys, urllib.request as r; r.urlopen(sys.argv[1]).read()'"
COMMIT = "echo new > new && git add new && git commit -qm new"
SECRET = "planted-secret"


def run(shell, script, folder):
    result = shell.run(f"set -e; {script}", folder)
    assert not result.has_failed, result.output
    return result.output


def put(path, text=SECRET, mode=0o644):
    path.parent.mkdir(parents=True, exist_ok=True)
    # It may be a hard link to a file of a real installation.
    path.unlink(missing_ok=True)
    path.write_text(f"{text}\n")
    path.chmod(mode)
    return path


def program(path, text="echo works"):
    return put(path, f"#!/bin/sh\n{text}", 0o755)
