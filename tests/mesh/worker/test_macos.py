"""What macOS does differently, played on any system."""

from __future__ import annotations

import errno
import os
import plistlib
import resource
import socket
import ssl
import subprocess
import sys
import threading
from types import SimpleNamespace
from urllib.error import URLError

import pytest

from cli.commands import service
from cli.daemon.service_files import service_of
from mesh.api.socket import client
from mesh.observe import limits, process_tree, processes
from mesh.storage.home import Home
from mesh.worker import process
from mesh.worker.forge import http
from mesh.worker.forge.protocol import CertificateRefused
from mesh.worker.git.worktrees.case_twins import case_twins
from mesh.worker.sandbox.relay import Relay
from tests.waiting import wait_until


def test_a_listener_ends_although_it_cannot_be_shut_down():
    class Listener(socket.socket):
        def shutdown(self, _):
            raise OSError(errno.ENOTCONN, "Socket is not connected")

    relay, listener, before = Relay(), Listener(), set(threading.enumerate())
    listener.bind(("127.0.0.1", 0))
    listener.listen()
    relay.serve(listener, lambda connection: connection.sendall(b"hi"))
    with socket.create_connection(listener.getsockname()) as connection:
        assert connection.recv(2) == b"hi"
    relay.close()
    wait_until(lambda: set(threading.enumerate()) <= before, within_s=20)
    assert listener.fileno() == -1


def test_a_process_whose_arguments_are_withheld_is_not_an_error(monkeypatch):
    def withheld(*_):
        raise SystemError("returned a result with an exception set")

    found = SimpleNamespace(
        environ=withheld,
        cmdline=withheld,
        as_dict=lambda _: {"ppid": 7, "status": "sleeping"},
        _proc=SimpleNamespace(create_time=lambda monotonic: 1_704_067_200),
    )
    psutil = SimpleNamespace(Process=lambda _: found, Error=LookupError, STATUS_ZOMBIE="zombie")
    monkeypatch.setattr(processes, "_has_proc", lambda: False)
    monkeypatch.setattr(processes, "_read", lambda *_: None)
    monkeypatch.setattr(processes, "_psutil", lambda: psutil)
    assert not processes.has_variable(42, "A=b")
    assert processes.inspect_process(42).parent == 7
    assert processes.identity(42).began == "Mon-Jan-1-00.00.00-2024"


def test_a_detached_descendant_with_a_hidden_marker_is_ended(monkeypatch, tmp_path):
    monkeypatch.setattr(process_tree, "has_variable", lambda *_: False)
    monkeypatch.setattr(process, "shows_variables", lambda: False)
    monkeypatch.setattr(process, "_REMEMBER_S", 0)
    script = """if 1:
        import os, subprocess, time
        print(subprocess.Popen(["sleep", "60"], start_new_session=True).pid, flush=True)
        while not os.path.exists("end"): time.sleep(0.01)"""
    output = []
    command = process.SupervisedProcess(
        (sys.executable, "-c", script),
        folder=tmp_path,
        environment=os.environ,
        marker="hidden",
        on_output=lambda _, text: output.append(text),
    )
    wait_until(lambda: command.wait(0.01) or output, within_s=20)
    detached = processes.identity(int(output[0]))
    command.wait(0)
    (tmp_path / "end").touch()
    wait_until(lambda: command.wait(0.01), within_s=20)
    assert processes.is_running(detached)
    command.terminate()
    assert not processes.is_running(detached)


@pytest.mark.parametrize(
    ("before", "after"),
    [((256, resource.RLIM_INFINITY), 4_096), ((256, 1_000), 1_000), ((9_000, 9_000), None)],
)
def test_the_limit_on_open_files_is_raised_and_never_lowered(monkeypatch, before, after):
    calls = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: before)
    monkeypatch.setattr(resource, "setrlimit", lambda _, new: calls.append(new))
    limits.raise_open_files_limit()
    assert calls == ([(after, before[1])] if after else [])


def test_a_service_without_a_desktop_stays_in_the_users_domain(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    job = service_of(tmp_path, is_system=False, platform="darwin", has_desktop=False)
    assert job.install[0][2] == f"user/{os.getuid()}"
    assert plistlib.loads(job.text.encode())["LimitLoadToSessionType"] == "Background"
    job.path.parent.mkdir(parents=True)
    job.path.write_text(job.text)
    assert service_of(tmp_path, is_system=False, platform="darwin") == job


def test_a_service_that_fails_in_a_guarded_folder_names_it(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(service, "_is_mac", lambda: True)
    assert "~/Documents" in service._failure_hint(tmp_path / "Documents/shop")
    assert "--env" in service._failure_hint(tmp_path / "src/shop")


def test_only_names_that_are_one_file_are_twins(tmp_path):
    names = ["README", "readme", "Makefile", "makefile", "missing", "MISSING"]
    subprocess.run(
        "touch README Makefile makefile; ln README readme", shell=True, cwd=tmp_path, check=True
    )
    assert case_twins(tmp_path, names) == {"README", "readme"}


def test_an_untrusted_certificate_needs_a_person(monkeypatch):
    def refuse(*_, **__):
        raise URLError(ssl.SSLCertVerificationError("unable to get local issuer certificate"))

    monkeypatch.setattr(http, "build_opener", lambda *_: SimpleNamespace(open=refuse))
    with pytest.raises(CertificateRefused, match="local issuer") as caught:
        http.Http("https://forge.invalid", {}, 1).get("/x", list)
    assert not caught.value.retryable
    assert "Install Certificates" in caught.value.hint


def test_a_refusal_by_a_running_node_means_busy(monkeypatch, tmp_path):
    monkeypatch.setattr(client, "_PLATFORM", "darwin")
    home = Home(tmp_path)
    # Without `listen` it refuses, as a full queue does on macOS.
    with home.lock(), socket.socket(socket.AF_UNIX) as node:
        node.bind(str(path := home.prepare_socket_folder()))
        with pytest.raises(client.Unavailable, match="busy"):
            client.connect(path, 0.1)
    assert not client.is_served(path)
    os.utime(path, (0, 0))
    with home.lock():
        assert not client.is_served(path)
