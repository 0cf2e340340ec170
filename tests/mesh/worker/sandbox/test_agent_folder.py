"""The folder of a `custom` agent under each kind of confinement."""

from __future__ import annotations

import pytest

from tests.mesh.worker.sandbox.site import MARKS
from tests.tiers import tiered

pytestmark = MARKS

AGENT = """
echo "$MESH_MODEL" >> "$MESH_TASK_STATE_DIR/models"
case $MESH_MODEL in
  small) echo 'FAILED: Too hard.';;
  large) exit 75;;
  *) echo DONE: $(cat "$MESH_TASK_STATE_DIR/models");;
esac
"""


@pytest.mark.parametrize("tool", tiered(["bubblewrap", "srt", "wrap"], quick=0, full=1))
def test_it_lasts_through_a_failure_and_a_fallback(site, tool):
    site.use("srt" if tool == "srt" else "bubblewrap")
    site.start_node()
    task = site.machine.ok("create", "Greet")["id"]
    confinement = ("--wrap", "env") if tool == "wrap" else ("--sandbox",)
    models = ("--model", "small", "--escalate", "large", "--fallback", "custom:spare")
    run = site.work(*confinement, *models, "--agent", "custom", "--", "sh", "-c", AGENT)
    shown = site.machine.ok("show", task)
    assert shown["result"]["text"] == "small large spare", run
    assert [attempt["outcome"] for attempt in shown["attempts"]] == ["failed", "released", "done"]
    assert [(it["confined"], bool(it["folder"])) for it in shown["sessions"]] == [(True, True)]


@pytest.mark.parametrize("tool", ["bubblewrap", "wrap"])
def test_an_agent_that_has_one_still_reaches_its_node(site, tool):
    site.start_node()
    task = site.task("Greet")
    confinement = ("--wrap", "env") if tool == "wrap" else ("--sandbox",)
    agent = 'mesh comment "$MESH_TASK_ID" Hello && echo DONE: Said it.'
    run = site.work(*confinement, "--agent", "custom", "--", "sh", "-c", agent)
    comments = site.machine.ok("show", task)["fields"].get("comments", ())
    assert [comment["text"] for comment in comments] == ["Hello"], run
