"""The triggers of the manual's unattended run start a review, whose build fails and escalates."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest
import trio
from attrs import define

from mesh.api.socket.server import bind_socket, serve
from mesh.features.automation.runner import Runner
from mesh.node.node import open_node
from tests import manual
from tests.cli.machine import ROOT
from tests.mesh.features.automation.running import Clock, clock, run_until_idle
from tests.mesh.node.nodes import founded

__all__ = ["clock"]
BLOCK = re.compile(r"^```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)
#: The script of the worker that has each skill.
AGENTS = {
    "review": "mesh create 'Build the release' --key \"build of $MESH_TASK_ID\" "
    "--set skills=build --set max_retries=1",
    "build": "[ -e disk-has-room ] || { echo 'error: no space left on device' >&2; exit 1; }",
    "debug": "mesh error find 'error: no space left on device'; echo 'The disk is full.'",
}
MORNING = "mesh inbox; touch disk-has-room; mesh redrive '/Build the release'"


@define
class Terminal:
    """A folder in which shell commands run with `mesh` on the PATH."""

    folder: Path

    async def type(self, text: str, session: str = "") -> str:
        """Run *text* in a shell and return its output."""
        path = f"{self.folder / 'bin'}:{os.environ['PATH']}"
        environment = {**os.environ, "PATH": path, "MESH_HOME": str(self.folder / "home")}
        environment["COLUMNS"] = "200"
        run = partial(
            subprocess.run,
            ["/bin/sh", "-e", "-c", text],
            cwd=self.folder,
            env={**environment, **({"MESH_SESSION": session} if session else {})},
            capture_output=True,
            text=True,
            timeout=100,
            check=False,
        )
        done: subprocess.CompletedProcess[str] = await trio.to_thread.run_sync(run)
        assert done.returncode == 0, done
        return done.stdout


def set_up_terminal(folder: Path) -> Terminal:
    """Write the agents' scripts and a `mesh` wrapper into *folder*, as executables."""
    mesh = f'#!/bin/sh\nPYTHONPATH={ROOT} exec {sys.executable} -m cli "$@"\n'
    (folder / "bin").mkdir()
    scripts = {skill: f"#!/bin/sh\n{script}\n" for skill, script in AGENTS.items()}
    for name, text in {"bin/mesh": mesh, **scripts}.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    return Terminal(folder)


@pytest.mark.full
async def test_unattended_run_works_as_documented(tmp_path: Path, clock: Clock) -> None:
    page = manual.page("reference/agents/machines.md", "## An unattended run")
    terminal, stop = set_up_terminal(tmp_path), trio.Event()
    [once] = BLOCK.findall(page)
    async with open_node(founded(tmp_path / "home"), listen=(), mdns=False) as node:
        # Use the test's clock, so that writes carry the simulated night's time.
        node._parts.driver._clock = clock.now
        with bind_socket(node.home) as listener:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serve, node, listener, stop)
                runner = Runner(node)

                async def agent_works(skill: str) -> None:
                    await terminal.type(f"mesh work --until-empty --skills {skill} -- ./{skill}")
                    await run_until_idle(runner)
                    await run_until_idle(runner)

                await terminal.type(once)
                await run_until_idle(runner)
                assert await terminal.type("mesh list --kind task") == "nothing found\n"

                listed = await terminal.type("mesh trigger list")
                found = re.search(r"(\S+ \S+)  Review", listed)
                assert found is not None, listed
                due = datetime.fromisoformat(f"{found[1]}+00:00").timestamp()
                clock.ahead_s = round(due - node.now().wall_ms / 1_000) + 60
                await run_until_idle(runner)
                for skill in ("review", "build", "debug"):
                    await agent_works(skill)
                query = "mesh list --kind task --fields title,status"
                tasks = " ".join((await terminal.type(query)).split())
                assert re.search(r"Review of \d{4}-\d\d-\d\d completed", tasks)
                assert "Build the release failed" in tasks
                assert "Find out why Build the release fails completed" in tasks

                inbox = await terminal.type("mesh inbox --keep", "anna")
                assert inbox.count("Failed permanently: Build the release") == 1
                await terminal.type(MORNING, "anna")
                await agent_works("build")
                assert "completed" in await terminal.type("mesh show '/Build the release'")
                assert "since" not in await terminal.type("mesh escalation show")
                stop.set()
