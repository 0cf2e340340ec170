"""SIGTERM for a program that has a synchronous session, but no `serve` that needs the signal."""

import signal
import subprocess
import sys

import pytest

from tests.waiting import WAIT_S_MAX

pytestmark = pytest.mark.integration

PROGRAM = """
import ctypes, itertools, sys, threading, mesh
home, under, before = sys.argv[1:]
with mesh.connect(home=home) as m:
    serve = lambda: m.serve(print, under=under, grace=60, until_empty=True)
    if before == "a serve":
        serve()
    if before == "a serve on a thread":
        thread = threading.Thread(target=serve)
        thread.start()
        thread.join()
    # One call of C code, which says that it has begun and never returns.
    begin = map(ctypes.CDLL(None).write, [1], [b"busy\\n"], [5])
    sum(itertools.chain(begin, itertools.repeat(0)))
"""


@pytest.mark.parametrize("before", ["nothing", "a serve", "a serve on a thread"])
def test_the_signal_ends_a_long_call_of_c_code(node_home, m, jobs, before):
    command = [sys.executable, "-c", PROGRAM, node_home, jobs, before]
    with subprocess.Popen(command, text=True, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == "busy\n"
            process.terminate()
            assert process.wait(WAIT_S_MAX) == -signal.SIGTERM
        finally:
            process.kill()
