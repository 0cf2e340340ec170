"""A namespace with nothing but loopback, in which a real coding agent works on a repository."""

from __future__ import annotations

import os
import platform
import shlex
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.agents import programs
from tests.agents.model import INPUT_TOKENS, OUTPUT_TOKENS, Model, serving
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.worker.git.projects import sh

INSTALLED = os.environ.get("AGENTS_DIR")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not INSTALLED, reason="run `make test-agents`"),
]
REQUEST_TOKENS = INPUT_TOKENS + OUTPUT_TOKENS


@dataclass
class Sandbox:
    """A node, a repository with one task, and a home in which the agents use the scripted model."""

    machine: Machine
    model: Model
    home: Path
    repository: Path
    task: str

    def environment(self, agent: str, *, is_subscriber: bool = False) -> dict[str, str]:
        settings = programs.configure(agent, self.home, self.model.url, is_subscriber=is_subscriber)
        return {
            "PATH": os.pathsep.join([*program_folders(), os.environ["PATH"]]),
            "HOME": str(self.home),
            "MESH_HOME": str(self.machine.home),
            **settings,
        }

    def work(self, agent: str, *arguments: str, is_subscriber: bool = False):
        environment = self.environment(agent, is_subscriber=is_subscriber)
        # A later --sandbox overrides this.
        arguments = ("work", "--agent", agent, "--until-empty", "--no-sandbox", *arguments)
        return self.machine.run(*arguments, cwd=self.repository, **environment)

    def converse(self, agent: str, *argv: str) -> subprocess.CompletedProcess[str]:
        """Run the agent without a worker, in a project that `mesh setup` has prepared."""
        self.machine.ok("setup", agent, "--mcp", cwd=self.repository)
        programs.trust(agent, self.home, self.repository)
        return subprocess.run(
            argv,
            input="Work.",
            text=True,
            capture_output=True,
            cwd=self.repository,
            env={**self.environment(agent), "PWD": str(self.repository)},
            timeout=100,
            check=False,
        )

    def show(self) -> dict:
        return self.machine.ok("show", self.task)


def program_folders() -> list[str]:
    # No install scripts are run, so the native programs are still in their platform's package.
    modules = Path(INSTALLED or "") / "node_modules"
    system = f"linux-{'arm64' if platform.machine() == 'aarch64' else 'x64'}"
    folders = (f"@anthropic-ai/claude-code-{system}", f"opencode-{system}/bin", ".bin")
    return [str(modules / folder) for folder in folders]


@pytest.fixture
def sandbox(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sandbox]:
    # On a loaded machine, one start of an agent takes half a minute.
    monkeypatch.setattr("tests.cli.machine.RUN_S_MAX", 240)
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "the network is not isolated"
    home, repository, machine = tmp_path / "user", tmp_path / "shop", Machine(tmp_path / "node")
    home.mkdir()
    # Codex runs commands in a login shell, which resets PATH.
    (home / ".profile").write_text(f"PATH={shlex.quote(os.environ['PATH'])}\n")
    repository.mkdir()
    for arguments in (
        "init -q -b main",
        "config user.name test",
        "config user.email test@example.com",
        "commit -q --allow-empty -m start",
    ):
        subprocess.run(["git", *arguments.split()], cwd=repository, check=True)
    machine.ok("init", "--name", "shop")
    machine.ok("up", *LOOPBACK_ONLY)
    try:
        task = machine.ok("create", "Greet the user", "--set", "max_retries=0")["id"]
        with serving() as model:
            yield Sandbox(machine, model, home, repository, task)
    finally:
        machine.end()


def confine(sandbox, *models, tool="bubblewrap"):
    hosts = " ".join(model.url.removeprefix("http://") for model in (sandbox.model, *models))
    sh(
        sandbox.repository,
        f"""
        git clone -q --bare . ../origin && git remote add origin ../origin
        git config mesh.allowHost '{hosts}'
        git config mesh.sandboxTool {tool}
        git config mesh.allowEnv npm_config_offline
        git config mesh.allowRead ~/.profile
        """,
        HOME=str(sandbox.home),
    )
