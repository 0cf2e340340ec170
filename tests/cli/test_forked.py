"""A forked process cannot be told from a new one, apart from the modules that it has loaded."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli import forked
from tests.mesh.worker.sandbox.site import own_network

pytestmark = pytest.mark.skipif(not forked.IS_ENABLED, reason="processes are not forked here")

DESCRIBE = """
import json, os, sys, time, mesh
print("trio" in sys.modules)
print(json.dumps([
    sys.argv, sys.path[0], os.getppid(), os.getcwd(), os.umask(0), time.tzname,
    os.getsid(0) == os.getpid(), sorted(os.listdir("/proc/self/fd")), sys.stdin.read(),
    *(open(f"/proc/self/{it}").read().rstrip("\\0") for it in ("cmdline", "environ")),
]))
"""


def test_it_has_the_surroundings_of_a_new_process(tmp_path):
    (tmp_path / "script.py").write_text(DESCRIBE)
    env = {"LANG": os.environ.get("LANG", "C.UTF-8"), "TZ": "EST5", "NAME": "é '"}
    options = {"cwd": tmp_path, "env": env, "input": "text", "text": True, "umask": 0o27}

    def describe(*prefix):
        command = [*prefix, sys.executable, "script.py", "a b"]
        return subprocess.check_output(command, start_new_session=True, **options).splitlines()

    (is_forked, fork), (is_new_forked, new) = describe(), describe("nice", "-n0")
    assert (is_forked, is_new_forked) == ("True", "False")
    assert json.loads(fork) == json.loads(new)


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ("pass", 0),
        ("sys.exit(3)", 3),
        ("sys.exit('text')", 1),
        ("1 / 0", 1),
        ("raise KeyboardInterrupt", -signal.SIGINT),
        ("os.kill(os.getpid(), 9)", -signal.SIGKILL),
    ],
)
def test_it_ends_as_a_new_process_does(ending, code):
    assert subprocess.call([sys.executable, "-c", f"import mesh, os, sys; {ending}"]) == code


def test_a_shell_gets_its_output_and_exit_code_and_can_signal_it(tmp_path):
    forked.write_launcher(tmp_path / "python", "-u")
    program = "import signal, sys; signal.signal(15, lambda *_: sys.exit(7)); print('up'); input()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([tmp_path / "python", "-c", program], **pipes) as process:
        assert process.stdout.readline() == b"up\n"
        process.terminate()
        assert process.wait() == 7


@pytest.mark.netns
def test_the_server_stays_out_of_the_network_of_the_test_that_starts_it(monkeypatch):
    """A test kills whatever is left in its network."""
    monkeypatch.setattr(forked, "_SERVERS", {})
    program = "import mesh, os; print(os.readlink('/proc/self/ns/net'))"
    with own_network():
        network = subprocess.check_output([sys.executable, "-c", program], text=True).strip()
        assert network == str(Path("/proc/thread-self/ns/net").readlink())
    ((server, _),) = forked._SERVERS.values()
    assert Path(f"/proc/{server.pid}/ns/net").samefile("/proc/thread-self/ns/net")
