"""The manual's recipe for the Agent Client Protocol. See `test_real_agents` for how to run it."""

from __future__ import annotations

import re
import shlex

from tests.agents import programs
from tests.agents.isolation import pytestmark, sandbox
from tests.agents.model import Text
from tests.cli.machine import ROOT
from tests.mesh.worker.git.projects import sh

__all__ = ["pytestmark", "sandbox"]


def test_it_asks_and_then_commits_its_work(sandbox):
    manual = "".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    [recipe] = re.findall(r"(?m)^mesh work (.* acpx .*)$", manual)

    def work(*script):
        sandbox.model.script = list(script)
        words = ("work", "--until-empty", *shlex.split(recipe))
        return sandbox.machine.run(*words, cwd=sandbox.repository, **sandbox.environment("gemini"))

    run = work(Text("QUESTION: Who?"))
    assert sandbox.show()["stage"] == "needs_answer", run
    sandbox.machine.ok("answer", sandbox.task, "Everybody")
    run = work(programs.shell("gemini", "echo hi > hi"), Text("DONE: Added hi."))
    shown = sandbox.show()
    assert (shown["stage"], shown["attempts"][-1]["reason"]) == ("done", "Added hi."), run
    assert "Everybody" in sandbox.model.requests[1]
    assert sh(sandbox.repository, f"git show {shown['fields']['branch']}:hi") == "hi"
