"""Each real agent's own tool shows its model an attached image. See `test_real_agents`."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.worker.agents.driver import PROFILES
from mesh.worker.attachments import folder_of
from tests.agents import programs
from tests.agents.isolation import pytestmark, sandbox
from tests.agents.model import Text, ToolCall
from tests.mesh.worker.git.projects import sh

__all__ = ["pytestmark", "sandbox"]
IMAGE = Path(__file__).parents[2] / "docs/images/page.png"


@pytest.mark.parametrize("agent", PROFILES)
def test_confined_it_looks_at_an_attached_image(sandbox, agent):
    repository, task, model = sandbox.repository, sandbox.show()["id"], sandbox.model
    sh(
        repository,
        f"""
        git config mesh.allowHost {model.url.removeprefix("http://")}
        git config mesh.allowEnv npm_config_offline
        git config mesh.allowRead ~/.profile
        """,
        HOME=str(sandbox.home),
    )
    programs.trust(agent, sandbox.home, repository)
    sandbox.machine.ok("attach", task, str(IMAGE))
    path = f"{repository}/.worktrees/{task[:8]}/{folder_of(task)}/page.png"
    look = {
        "claude": ToolCall("Read", {"file_path": path}),
        "codex": ToolCall("exec", f"image((await tools.view_image({{path: {path!r}}})).image_url)"),
        "gemini": ToolCall("read_file", {"file_path": path}),
        "opencode": ToolCall("read", {"filePath": path}),
    }
    model.script = [look[agent], Text("DONE: Looked.")]
    run = sandbox.work(agent, "--sandbox", "--worktree")
    assert sandbox.show()["stage"] == "done", run
    # The start of any PNG file, in base64.
    assert ["iVBORw0KGgo" in request for request in model.requests] == [False, True]
