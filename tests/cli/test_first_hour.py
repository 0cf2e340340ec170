"""What a newcomer meets first: links, imports, the editor, and claims from short-lived shells."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import pytest

from cli.main import main
from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.acceptance import accept
from tests.mesh.node.nodes import founded
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin, sh

pytestmark = pytest.mark.full


@pytest.fixture
def mesh(tmp_path, capsys, monkeypatch):
    """Run a command in a clone, in this process; return its data and its standard error."""
    home = founded(tmp_path / "home")
    monkeypatch.chdir(clone(make_origin(tmp_path), "shop"))

    def run(*arguments, code=0):
        with pytest.raises(SystemExit, match=f"^{code}$"):
            main(["--home", str(home), "--json", *arguments])
        out, err = capsys.readouterr()
        return json.loads(out).get("data"), err

    return run


def link(mesh):
    project, _ = mesh("create", "Shop", "--kind", "project")
    mesh("link", project["id"])
    return project


def test_a_task_outside_the_project_is_named(mesh):
    stray, said = mesh("create", "Stray")
    assert "mesh link" in said
    project = link(mesh)
    own, said = mesh("create", "Own")
    assert "mesh link" not in said and "outside" not in mesh("why", own["id"])[1]
    for command in (("why", stray["id"]), ("ready", "--explain")):
        said = mesh(*command)[1]
        assert stray["short"] in said and f"--under {project['short']}" in said
    mesh("move", stray["id"], "--under", project["id"])
    assert "outside" not in mesh("ready", "--explain")[1]


@pytest.mark.parametrize("name", ["tasks.md", "issues.jsonl"])
def test_after_the_set_up_a_new_import_goes_into_the_project(mesh, name):
    def run_import(*titles, under=()):
        issues = (json.dumps({"id": t, "title": t, "issue_type": "task"}) for t in titles)
        lines = (f"- [ ] {title}" for title in titles) if name == "tasks.md" else issues
        Path(name).write_text("\n".join(lines))
        report, said = mesh("import", name, *under)
        return mesh("show", report["root"])[0]["parent"], report["created"], "--under" in said

    project, root = link(mesh)["id"], mesh("show", "/")[0]["id"]
    assert run_import("a-1") == (root, 1, True)
    accept(Repository.open(Path.cwd()), {"target": "main"})
    assert run_import("a-1", "a-2", "a-3") == (root, 2, True)
    assert run_import("b-1") == (project, 1, False), "another repository's file of that name"
    assert run_import("b-1") == (project, 0, False)
    other = mesh("create", "Epic")[0]["id"]
    assert run_import("c-1", under=("--under", other)) == (other, 1, False)
    assert run_import("c-1") == (other, 0, False)


def test_a_claim_that_ends_with_its_shell_says_so(mesh, monkeypatch):
    monkeypatch.setattr(
        "cli.client.session.find_session", lambda _: (f"@sh:{os.getpid()}:1", f"{os.getpid()}:1")
    )
    first, second = (mesh("create", title)[0]["id"] for title in ("One", "Two"))
    assert "MESH_SESSION" not in mesh("--session", "ada", "claim", first)[1]
    assert "no claim" not in mesh("--session", "ada", "progress", first, "10")[1]
    assert "no claim" not in mesh("progress", second, "10")[1]
    assert "ada at" in mesh("progress", first, "20")[1]
    mesh("--session", "ada", "release", first)
    assert "MESH_SESSION" in mesh("progress", first, "30")[1]
    assert "MESH_SESSION" in mesh("ready", "--claim")[1]


@pytest.mark.parametrize(
    ("script", "code", "stored", "is_kept"),
    [
        (r"printf 'caf\351\n' >>", 2, "Grüße", True),
        (r"printf '\377\376h\000\351\000' >", 0, "hé", False),
        ("trap 'exit 1' EXIT; echo typed >>", 2, "Grüße", True),
        ("yes typed | head -c 2000000 >>", 2, "Grüße", True),
        ("true", 0, "Grüße", False),
    ],
)
def test_edited_text_is_stored_or_kept(
    mesh, tmp_path, monkeypatch, *, script, code, stored, is_kept
):
    task = mesh("create", "Menu", "-d", "Grüße")[0]["id"]
    (editor := tmp_path / "editor").write_text(f'#!/bin/sh\n{script} "$1"\n')
    editor.chmod(0o755)
    monkeypatch.setenv("VISUAL", str(editor))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    for stream in (sys.stdin, sys.stdout):
        monkeypatch.setattr(stream, "isatty", lambda: True)
    said = mesh("edit", task, code=code)[1]
    assert mesh("show", task)[0]["fields"]["description"] == stored
    assert [str(path) in said for path in tmp_path.glob("mesh-edit-*")] == [True] * is_kept


def test_a_worker_in_an_ascii_locale_loses_no_text(running, tmp_path):
    origin = make_origin(tmp_path)
    folder, title = clone(origin, "shop"), "Grüße aus 東京"
    task = running.ok("create", title, cwd=tmp_path)["id"]
    script = r'echo "$MESH_TASK_TITLE" > title; printf "caf\351"'
    run = running.run(
        *("work", "--land", "main", "--until-empty", "--", "sh", "-c", script),
        cwd=folder,
        **{**ENVIRONMENT, "LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"},
    )
    assert run.returncode == 0 and "mesh link" in run.stderr, run
    assert sh(origin, "git show main:title") == title
    assert title in sh(origin, "git log -1 --format=%s main")
    assert r"caf\xe9" in running.run("show", running.ok("show", task)["result"]["document"]).stdout


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("tasks.csv", "title,notes\nCafé,a\n"),
        ("tasks.md", "\n- [ ] Café\n"),
        ("issues.jsonl", '{"id": "a-1", "title": "Café", "issue_type": "task"}\n'),
    ],
)
def test_an_import_in_another_encoding_needs_its_name(mesh, tmp_path, name, text):
    (file := tmp_path / name).write_text(text, encoding="cp1252")
    mesh("import", str(file), code=2)
    assert mesh("list", "--kind", "task")[0] == []
    mesh("import", str(file), "--encoding", "windows-1252")
    assert [task["title"] for task in mesh("list", "--kind", "task")[0]] == ["Café"]
