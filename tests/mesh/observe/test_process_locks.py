"""The locks by which a process that cannot be seen counts as running."""

import os
import subprocess
import sys

import pytest

from mesh.core.errors import Conflict
from mesh.core.sessions import Process
from mesh.observe.process_locks import remove_stale, showing_alive, watching
from mesh.observe.processes import is_running
from tests.cli.machine import ROOT

UNSEEN = Process(1, "elsewhere")
#: Its forked child outlives it, as a worker of `multiprocessing` may.
HOLDER = """
import os, pathlib, sys
from mesh.core.sessions import Process
from mesh.observe.process_locks import showing_alive
with showing_alive(pathlib.Path(sys.argv[1]), Process(1, "elsewhere")):
    if os.fork():
        print(flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def home(tmp_path):
    (tmp_path / "run").mkdir()
    with watching(tmp_path):
        yield tmp_path


def test_a_lock_lasts_as_long_as_its_own_process(home):
    words, pipe = [sys.executable, "-c", HOLDER, home], subprocess.PIPE
    with subprocess.Popen(words, cwd=ROOT, stdin=pipe, stdout=pipe) as holder:
        holder.stdout.readline()
        (path,) = (home / "run").iterdir()
        os.utime(path, (0, 0))
        remove_stale(home)
        assert is_running(UNSEEN)
        with pytest.raises(Conflict), showing_alive(home, UNSEEN):
            pass
        holder.kill()
        holder.wait()
        assert not is_running(UNSEEN)
        remove_stale(home)
        assert not path.exists()


def test_overlapping_sessions_share_one_lock(home):
    with showing_alive(home, UNSEEN):
        with showing_alive(home, UNSEEN):
            pass
        assert is_running(UNSEEN)
    assert not is_running(UNSEEN)


@pytest.mark.parametrize("began", ["../../x", "a\0b", "x" * 5_000, "\ud800"])
def test_a_malformed_process_is_not_running(home, began):
    assert not is_running(Process(1, began))
