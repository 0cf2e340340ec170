"""Programs as process 1 of a PID namespace, as in a container."""

import shutil
import subprocess
from functools import cache
from pathlib import Path

import pytest

FIRST_PROCESS = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")


@cache
def _has_namespaces():
    if shutil.which("unshare") is None:
        return False
    probe = subprocess.run([*FIRST_PROCESS, "true"], capture_output=True, check=False)
    return probe.returncode == 0


needs_namespaces = pytest.mark.skipif(not _has_namespaces(), reason="needs PID namespaces")


def first_process_of(container):
    """Return the id, as seen from outside, of the process that `FIRST_PROCESS` has started."""
    return int(Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text())
