"""`start` and `[env]`, without a sandbox."""

import os
import socket
import sys
from contextlib import closing
from pathlib import Path

import pytest

from mesh.core.errors import Unavailable
from mesh.observe.processes import inspect_process
from mesh.runs.outcomes import Outcome
from mesh.worker import services
from mesh.worker.gates import run_gates
from mesh.worker.services import Services
from mesh.worker.shell import Shell
from mesh.worker.watchdog import Watchdog
from tests.mesh.worker.git.projects import clone, landed_titles, sh

pytestmark = pytest.mark.full


MIGRATE = "! cat bad 2>/dev/null && mkdir $TMPDIR/db"


def run(folder, command, start=None, *variables):
    with closing(Shell(60, services=Services(start, variables))) as shell:
        return shell.run(command, folder, starts=True)


def test_only_the_port_is_expanded_and_only_inside_the_run(tmp_path):
    text = "'$HOME' `id` $MESH_PORTS"
    variables = ("URL=old", f"URL=$MESH_PORT ${{MESH_PORT}} {text}")
    port, url = run(tmp_path, "printenv MESH_PORT URL", None, *variables).output.splitlines()
    assert url == f"{port} {port} {text}" and "URL" not in os.environ


def test_runs_at_the_same_time_share_no_port_with_each_other_or_a_server():
    def ports(command):
        first = int(command[1][services.SCRIPT].split()[1].partition("=")[2])
        return set(range(first, first + services.PORTS))

    def around():
        return Services(None, ("A=1",)).around((), {}, Watchdog())

    with around() as one, around() as other:
        assert ports(one).isdisjoint(ports(other))
        server = socket.create_server(("127.0.0.1", max(ports(one))))
    with server, around() as later:
        assert ports(later).isdisjoint(ports(one))


@pytest.mark.skipif(sys.platform != "linux", reason="needs a subreaper")
def test_a_daemon_and_the_temporary_folder_end_with_the_run(tmp_path):
    start = "echo noise; setsid env -i sleep 600 & echo $! > $TMPDIR/pid"
    result = run(tmp_path, "cd $TMPDIR; kill -0 $(cat pid) && cat pid && pwd; exit 3", start)
    pid, folder = result.output.split()
    assert result.code == 3 and result.command != start
    assert inspect_process(int(pid)) is None and not Path(folder).exists()


def test_a_start_that_never_returns_is_the_failed_step(tmp_path, monkeypatch):
    monkeypatch.setattr(services, "START_S_MAX", 0)
    result = run(tmp_path, "touch ran", "sleep 600")
    assert result.has_failed and result.command == "sleep 600" and "not return" in result.output
    assert not (tmp_path / "ran").exists()


def test_work_that_breaks_the_start_returns_and_its_agent_gets_the_output(worker, origin):
    one = worker(branch="main", check="test -d $TMPDIR/db")
    one.workspace.shell.services = Services(MIGRATE)
    task = one.client.new("Migrate")
    checkout = one.begin(task)
    assert checkout.services == Services(MIGRATE)
    sh(checkout.folder, "echo no such column > bad")
    one.end(checkout)
    one.land()
    assert one.lander.counts["returned"] == 1
    checkout = one.begin(task)
    assert checkout.services.may_fail and "no such column" in checkout.briefing
    sh(checkout.folder, "mv bad good")
    assert one.end(checkout).outcome is Outcome.DONE
    one.land()
    assert landed_titles(origin) == ["Migrate"]


def test_a_gate_has_services_and_blames_only_work_that_breaks_them(origin):
    folder, gates = clone(origin, "one"), [{"name": "db", "run": "sh -c 'test -d $TMPDIR/db'"}]
    good = sh(folder, f"git config mesh.start '{MIGRATE}'; git rev-parse HEAD")
    bad = sh(folder, "echo no column > bad; git add .; git commit -qm bad; git rev-parse HEAD")
    assert run_gates(folder, good, gates, []) == []
    with pytest.raises(Unavailable):
        run_gates(folder, bad, gates, [])
    sh(folder, f"git reset -q --hard {good}")
    assert "no column" in run_gates(folder, bad, gates, [])[0]


def test_a_socket_fits_into_the_temporary_folder(tmp_path, monkeypatch):
    """tmp-postgres 290: the path of a socket has at most 103 bytes."""
    monkeypatch.setenv("TMPDIR", sh(tmp_path, f"mkdir {'a' * 100}; echo $PWD/a*"))
    assert len(run(tmp_path, "echo $TMPDIR/.s.PGSQL.$MESH_PORT.lock", "true").output) < 100


def test_a_stop_lets_the_services_shut_down(tmp_path):
    """delinoio/oss 796: a wrapper does not pass SIGTERM on to its server."""
    server = "(trap 'touch ended; exit' TERM; touch up; while :; do sleep 1; done) &"
    with closing(Shell(60, services=Services(f"{server} until ls up; do :; done"))) as shell:
        shell.listener = lambda _: shell.stopping.set()
        with pytest.raises(Unavailable):
            shell.run("echo running; sleep 600", tmp_path, starts=True)
    assert (tmp_path / "ended").exists()
