"""A node takes signals that come together as one request, and as process 1 survives the others."""

import os
import signal
import subprocess
import sys

import pytest

from mesh.api.socket.client import is_served
from mesh.storage.home import Home
from tests.cli.machine import LOOPBACK_ONLY, ROOT
from tests.namespaces import FIRST_PROCESS, first_process_of, needs_namespaces
from tests.waiting import WAIT_S_MAX, wait_until

pytestmark = pytest.mark.integration

REQUESTS = """
import signal, sys, trio
from cli import stop_requests
stop_requests.SIGNAL_ECHO_S = float(sys.argv[1])
async def main():
    with stop_requests.StopRequests().received() as requests:
        for _ in range(2):
            signal.raise_signal(signal.SIGTERM)
            with trio.move_on_after(0.5):
                print((await anext(requests)).real, flush=True)
    signal.raise_signal(signal.SIGTERM)
    print("stopped in order")
trio.run(main)
"""


@pytest.mark.parametrize(
    ("echo_s", "output", "code"),
    [(600, "15\nstopped in order\n", 0), (0, "15\n15\n", -signal.SIGTERM)],
)
def test_only_a_later_signal_is_a_new_request(echo_s, output, code):
    command = [sys.executable, "-c", REQUESTS, str(echo_s)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.stdout, done.returncode) == (output, code)


@needs_namespaces
def test_as_process_1_a_node_survives_the_signals_that_it_does_not_handle(founded):
    up = ["-m", "cli", "--home", founded.home, "up", "--foreground", *LOOPBACK_ONLY]
    with subprocess.Popen([*FIRST_PROCESS, sys.executable, *up], cwd=ROOT) as container:
        try:
            wait_until(lambda: is_served(Home(founded.home).find_socket()), "the node is up")
            # Of several pending signals, that with the lowest number is delivered first.
            for number in (signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2):
                os.kill(first_process_of(container), number)
            os.kill(first_process_of(container), signal.SIGTERM)
            assert container.wait(WAIT_S_MAX) == 0
        finally:
            container.kill()
