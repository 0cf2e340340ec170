"""Run the commands and agents of docs/reference/agents/machines.md as written."""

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
AGENT = re.compile(r"^`(\w+)` [^\n]*:\n\n```sh\n(#!/bin/sh\n.*?)^```", re.MULTILINE | re.DOTALL)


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


def set_up_terminal(folder: Path, page: str) -> Terminal:
    """Write the page's agent scripts and a `mesh` wrapper into *folder*, as executables."""
    mesh = f'#!/bin/sh\nPYTHONPATH={ROOT} exec {sys.executable} -m cli "$@"\n'
    (folder / "bin").mkdir()
    for name, text in {"bin/mesh": mesh, **dict(AGENT.findall(page))}.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    return Terminal(folder)


@pytest.mark.full
async def test_unattended_run_works_as_documented(tmp_path: Path, clock: Clock) -> None:
    page = manual.page("reference/agents/machines.md", "## An unattended run")
    terminal, stop = set_up_terminal(tmp_path, page), trio.Event()
    once, work, *_, morning = (text for text in BLOCK.findall(page) if "#!" not in text)
    agents = dict(re.findall(r"(mesh work --skills (\w+) .*)", work))
    assert len(agents) == 3
    async with open_node(founded(tmp_path / "home"), listen=(), mdns=False) as node:
        # Use the test's clock, so that writes carry the simulated night's time.
        node._parts.driver._clock = clock.now
        with bind_socket(node.home) as listener:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serve, node, listener, stop)
                runner = Runner(node)

                async def agent_works(skill: str) -> None:
                    (line,) = (line for line, needed in agents.items() if needed == skill)
                    await terminal.type(line.replace("mesh work", "mesh work --until-empty"))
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
                await terminal.type(morning, "anna")
                await agent_works("build")
                assert "completed" in await terminal.type("mesh show '/Build the release'")
                assert "since" not in await terminal.type("mesh escalation show")
                stop.set()
