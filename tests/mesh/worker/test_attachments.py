"""What a person gives reaches the agent: files, and text of any length."""

from __future__ import annotations

import hashlib
import re
from contextlib import nullcontext
from functools import partial
from string import Template

import pytest

from mesh.core.errors import Denied, NotFound
from mesh.runs.outcomes import Outcome
from mesh.storage.blobs import BlobStore
from mesh.worker import attachments
from mesh.worker.agents.prompt import DEFAULT_TEMPLATE, render
from mesh.worker.confinement import Resident
from mesh.worker.protocols import Assignment, Command
from tests.mesh.features.landing.proposals import nodes
from tests.mesh.worker.git.projects import sh
from tests.mesh.worker.steered import site

__all__ = ["nodes", "site"]
pytestmark = pytest.mark.integration


def attach(site, name, content, node=None, client=None):
    (path := site.turns.parent / "given").write_bytes(content)
    arguments = {"node": node or site.task, "files": [str(path)], "name": name}
    return (client or site.ana).call("attach", arguments)[0]


def named(site, turn=1, folder=None):
    """Return the content of each copy that a turn's prompt names, by its path among the copies."""
    paths = re.findall(r"`(\.mesh-files-[^`]+)`", site.prompt(turn))
    folder = folder or site.git.clone / ".worktrees" / site.task[:8]
    return {path.partition("/")[2]: (folder / path).read_bytes() for path in paths}


def test_the_agent_has_the_files_of_its_task_and_above_and_none_is_committed(site):
    project = site.ana.call("create", {"title": "Shop", "kind": "project"})
    site.ana.call("move", {"node": site.task, "under": project["id"]})
    attach(site, "spec.md", b"house style", project["id"])
    old = attach(site, "spec.md", b"first")
    attach(site, "spec.md", b"second")
    attach(site, "spec.md", b"an agent's", client=site.job)
    attach(site, ".gitignore", b"")
    attach(site, "Bild a\u0308\u202f1.png", image := bytes(range(256)) * 9_000)
    site.ana.call("file_delete", {"file": attach(site, "secret", b"gone")["id"]})
    run = site.start()
    assert named(site) == {
        f"{project['short']}/spec.md": b"house style",
        f"{old['short']}-spec.md": b"first",
        "spec.md": b"second",
        "from-agents/spec.md": b"an agent's",
        "_gitignore": b"",
        "Bild ä 1.png": image,
    }
    assert sh(site.git.clone / ".worktrees" / site.task[:8], "git status -s") == "?? turn"
    site.end(1)
    assert (run.result(), site.landed_turn()) == (Outcome.DONE, 1)
    assert "mesh-files" not in sh(site.origin, "git log --name-only main")
    assert site.ana.call("show", {"node": site.task})["flags"] == []


def test_a_file_that_is_added_during_a_run_gets_a_turn_and_follows_no_link(site, tmp_path):
    run = site.start(has_git=False)
    assert named(site, 1, tmp_path) == {}
    (elsewhere := tmp_path / "elsewhere").mkdir()
    (copies := tmp_path / attachments.folder_of(site.task)).symlink_to(elsewhere)
    attach(site, "late.md", b"use Redis")
    site.end(1)
    assert named(site, 2, tmp_path) == {"late.md": b"use Redis"}
    attach(site, "shot.png", b"its own", client=site.job)
    site.end(2)
    assert run.result() is Outcome.DONE
    assert not copies.exists() and not any(elsewhere.iterdir())
    shown = site.ana.call("show", {"node": site.task})
    assert [(it["kind"], it["state"]) for it in shown["corrections"]] == [("file", "seen")]


def test_a_task_waits_for_a_persons_file_without_using_an_attempt(site, monkeypatch):
    monkeypatch.setattr("mesh.transfer.client.SEARCH_ROUNDS", ((1, 10),))
    attach(site, "spec.md", b"elsewhere")
    BlobStore.of(site.job.home.path).remove(hashlib.sha256(b"elsewhere").digest())
    assert site.start(has_git=False).result() is Outcome.DEFERRED
    assert not any(site.turns.iterdir()) and site.ana.stage(site.task) == "ready"
    assert "spec.md" in site.ana.call("brief", {"node": site.task})["work_log"][-1]["text"]


def test_a_file_that_is_too_large_to_copy_is_named(site, tmp_path, monkeypatch):
    monkeypatch.setattr(attachments, "COPIED_BYTES_MAX", 4)
    attach(site, "small", b"1234")
    large = attach(site, "dump.sql", b"12345")
    run = site.start(has_git=False)
    assert named(site, 1, tmp_path) == {"small": b"1234"} and large["short"] in site.prompt(1)
    site.end(1)
    assert run.result() is Outcome.DONE


def test_long_and_many_corrections_arrive_whole_and_once(site, tmp_path):
    texts = [f"<{n}{'x' * 50_000}>" for n in range(3)] + [f"<short {n}>" for n in range(110)]
    for text in texts:
        site.ana.call("comment", {"node": site.task, "text": text})
    run = site.start(has_git=False)
    (earlier,), prompt = named(site, 1, tmp_path).values(), site.prompt(1)
    assert re.findall("<.+>", earlier.decode() + prompt) == texts
    assert len(prompt) < attachments.SAID_CHARACTERS_MAX
    site.end(1)
    assert run.result() is Outcome.DONE


@pytest.mark.parametrize("session", ["@ana", "@bash:41:7", "@claude:41:7"])
def test_whatever_counts_as_a_correction_is_never_shortened(nodes, session):
    sender = nodes.client(session)
    task = sender.new("Cache")
    sender.call("tell", {"to": task, "text": "t" * 12_000})
    sender.call("comment", {"node": task, "text": "c" * 12_000})
    corrections = sender.call("worker_instructions", {"node": task})["corrections"]
    prompt = render(
        Template(DEFAULT_TEMPLATE), sender.show(task), sender.call("brief", {"node": task})
    )
    assert corrections and all(it["text"] in prompt for it in corrections)


def test_a_comment_on_finished_work_says_how_to_have_it_changed(nodes):
    ana, warnings = nodes.client("@ana"), nodes.members.anna.context.warnings
    ana.call("gate_add", {"name": "look", "human": True})
    task = ana.new("Cart")

    def advice():
        warnings.clear()
        ana.call("comment", {"node": task, "text": "Rename it"})
        return re.findall(r"mesh (\w+)", " ".join(warnings))

    assert advice() == []
    for operation in ("claim", "done"):
        nodes.client("agent").call(operation, {"node": task})
    assert advice() == ["tell"]
    ana.call("review", {"node": task, "approve": True})
    assert advice() == ["reopen"]


def test_a_long_rejection_arrives_whole(nodes):
    ana, text = nodes.client("@ana"), "\n\n".join(f"a.py:{n} {'x' * 450}" for n in range(32))
    ana.call("gate_add", {"name": "look", "human": True})
    task = ana.new("Cart")
    for operation in ("claim", "done"):
        nodes.client("agent").call(operation, {"node": task})
    ana.call("review", {"node": task, "reject": text})
    assert [it["text"] for it in ana.call("brief", {"node": task})["work_log"]] == [f"- {text}"]


def test_a_resumed_session_has_its_copies_although_its_prompt_names_none(site, tmp_path):
    attach(site, "spec.md", b"again")
    copies = attachments.Copies(
        Assignment(site.ana.show(site.task), 2, site.job), site.task, tmp_path
    )
    copies.provide(Command(("agent",), b"Go on.", resident=Resident("claude", nullcontext)))
    assert (tmp_path / attachments.folder_of(site.task) / "spec.md").read_bytes() == b"again"


def test_trust_leaves_out_the_file_of_another_member(nodes):
    ana, other = nodes.client("@ana"), nodes.client("@bob", "bob")
    task = ana.new("Cart")
    nodes.agree()
    other.call("file_upload", {"node": task, "name": "spec.md"})
    nodes.agree()
    for name, count in (("me", 0), ("bob", 1)):
        asked = {"node": task, "trust": [name]}
        assert len(ana.call("brief", asked)["attachments"]) == count
        assert len(ana.call("worker_instructions", asked)["left_out"]) == 1 - count


def test_a_token_cannot_have_the_node_read_a_path(nodes):
    program = nodes.run(partial(nodes.members.anna.with_token, name="ci", may=["work"]))
    with pytest.raises(Denied):
        nodes.run(partial(program.new, "Cart", attach=[__file__]))


def test_a_task_is_created_with_all_its_files_or_not_at_all(nodes, tmp_path):
    ana, paths = nodes.client("@ana"), [tmp_path / "a.md", tmp_path / "b.md"]
    arguments = {"title": "Prices", "attach": list(map(str, paths))}
    paths[0].write_text("same")
    with pytest.raises(NotFound):
        ana.call("create", arguments)
    assert ana.call("ready", {}) == []
    paths[1].write_text("same")
    task = ana.call("create", arguments)
    files = ana.call("file_list", {"node": task["id"]})
    assert [(it["name"], it["local"]) for it in files] == [("a.md", True), ("b.md", True)]
