"""The container recipe: the home on a volume and the node as PID 1, in any image."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import mesh
from mesh.api.socket.client import is_served
from mesh.storage.home import Home
from tests.acceptance.systemd import skip_reason
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.waiting import wait_until

pytestmark = pytest.mark.full


@contextmanager
def container(home: Path, name: str) -> Iterator[int]:
    """Run a node as PID 1 of a machine called *name*; yield its pid outside the container."""
    isolated = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--uts", "sh", "-c"]
    program = [sys.executable, "-m", "cli", "up", "--foreground", *LOOPBACK_ONLY]
    process = subprocess.Popen(
        [*isolated, 'hostname "$0"; exec "$@"', name, *program],
        cwd=ROOT,
        env={**os.environ, "MESH_HOME": str(home)},
        stdout=subprocess.DEVNULL,
    )
    try:
        deadline_s = time.monotonic() + 60
        # Do not poll with a command, which would lock the home before the node does.
        while not is_served(Home(home).find_socket()):
            assert process.poll() is None and time.monotonic() < deadline_s
            time.sleep(0.1)
        yield int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        process.wait(30)
    finally:
        process.kill()
        process.wait()


def test_replacement_container_keeps_the_node_identity(tmp_path: Path) -> None:
    if reason := skip_reason():
        pytest.skip(reason)
    # As in the recipe, the home is a folder inside the volume, not its mount point.
    (tmp_path / "data").mkdir(mode=0o755)
    machine = Machine(tmp_path / "data" / "home")
    machine.ok("init", "--name", "acme")
    seen = []
    for name, end in (("first", signal.SIGTERM), ("second", signal.SIGKILL), ("third", None)):
        with container(machine.home, name) as pid:
            machine.ok("create", f"Made in the {name}")
            assert all(check["ok"] for check in machine.ok("health") if check["critical"])
            seen.append((machine.ok("status")["node_id"], len(machine.ok("list"))))
            if end is None:
                machine.ok("down")
            else:
                os.kill(pid, end)
    nodes, tasks = zip(*seen, strict=True)
    assert len(set(nodes)) == 1 and tasks == (1, 2, 3)


WORKER = """
import os, sys, time, mesh
def handle(task):
    print("call", file=open(sys.argv[1], "a"), flush=True)
    while not os.path.exists(sys.argv[1] + ".go"):
        time.sleep(0.1)
with mesh.connect(session=sys.argv[2]) as m:
    m.serve(handle, under="/", until_empty=True)
"""
COMMAND = 'echo call >> "$0"; until [ -e "$0.go" ]; do sleep 0.1; done'


class Sidecar:
    """A node with one task, and a worker with process ids of its own that shares the home."""

    def __init__(self, folder: Path, kind: str) -> None:
        self.machine, self._calls = Machine(folder / "home"), folder / "calls"
        self._calls.touch()
        self.machine.ok("init")
        self.machine.ok("up", *LOOPBACK_ONLY)
        self.task = self.machine.ok("create", "Send the invoice")["id"]
        program = ["-c", WORKER, self._calls, "ann" if kind == "named" else ""]
        if kind == "guide":
            guide = (ROOT / "docs/reference/operations/running.md").read_text()
            program = ["-c", *re.findall(r"```python\n(# agent.py.*?)```", guide, re.DOTALL)]
        if kind == "command":
            program = ["-m", "cli", "work", "--until-empty", "--", "sh", "-c", COMMAND, self._calls]
        isolated = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
        self.worker = subprocess.Popen(
            [*isolated, sys.executable, *program],
            cwd=folder,
            env={**os.environ, "MESH_HOME": str(self.machine.home), "PYTHONPATH": str(ROOT)},
        )

    def calls(self) -> int:
        return len(self._calls.read_text().split())

    def stage(self) -> str:
        return self.machine.ok("show", self.task)["stage"]

    def await_reaper(self) -> None:
        """Wait until the node has ended the claim of a process that is really dead."""
        bait = self.machine.ok("create", "Bait", "--set", "skills=none")["id"]
        claim = f"import mesh, os; m = mesh.connect(); m.__enter__().claim({bait!r}); os._exit(0)"
        environment = {**os.environ, "MESH_HOME": str(self.machine.home)}
        subprocess.run([sys.executable, "-c", claim], cwd=ROOT, env=environment, check=True)
        wait_until(lambda: self.machine.ok("show", bait)["stage"] == "ready", "it is")
        self.machine.ok("cancel", bait)

    def finish(self) -> None:
        self._calls.with_suffix(".go").touch()
        assert self.worker.wait(60) == 0


@pytest.fixture
def sidecar(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Sidecar]:
    if reason := skip_reason():
        pytest.skip(reason)
    built = Sidecar(tmp_path, request.param)
    try:
        wait_until(lambda: request.param == "guide" or built.calls(), "it runs")
        yield built
    finally:
        built.worker.kill()
        built.worker.wait()
        built.machine.end()


@pytest.mark.parametrize("sidecar", ["python", "named", "command"], indirect=True)
def test_a_worker_in_another_container_keeps_its_claim_across_a_restart(sidecar: Sidecar) -> None:
    sidecar.await_reaper()
    sidecar.machine.ok("down")
    sidecar.machine.ok("up", *LOOPBACK_ONLY)
    sidecar.await_reaper()
    sidecar.finish()
    assert (sidecar.calls(), sidecar.stage()) == (1, "done")
    assert not list(sidecar.machine.home.glob("run/1:*.alive"))


@pytest.mark.parametrize("sidecar", ["python", "command"], indirect=True)
def test_the_task_of_a_killed_container_is_offered_again(sidecar: Sidecar) -> None:
    sidecar.worker.kill()
    wait_until(lambda: sidecar.stage() == "ready", "it is offered")


@pytest.mark.parametrize("sidecar", ["guide"], indirect=True)
def test_the_guides_worker_works_and_can_be_drained(sidecar: Sidecar) -> None:
    with mesh.connect(home=sidecar.machine.home) as m:
        texts = m.create("Texts", kind="swarm", key="texts")
        assert m.result(m.create("Shout", under=texts, input="hello"), timeout_s=60) == "HELLO"
    assert sidecar.machine.ok("drain", "--all")["loops"] == [1]


def test_the_remedy_for_fsgroup_is_given_once_and_works_at_each_mount(tmp_path: Path) -> None:
    machine = Machine(tmp_path / "home")
    machine.ok("init")
    try:
        for _ in range(2):
            for path in (machine.home, *machine.home.rglob("*")):
                path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))
            refusal = machine.run("up", *LOOPBACK_ONLY).stderr
            remedy = f"chmod -R go= {machine.home}"
            assert remedy in refusal and "fsGroup" in refusal
            subprocess.run(remedy.split(), check=True)
            machine.ok("up", *LOOPBACK_ONLY)
            machine.ok("down")
    finally:
        machine.end()
