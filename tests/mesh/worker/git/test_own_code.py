"""A check runs the merge's code, whatever an editable install or a search path names."""

from __future__ import annotations

import os

import pytest

from mesh.worker import own_code
from tests.mesh.worker.git.installs import CHECK, install
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.full


def land(member, script):
    task = member.client.new("Task")
    member.do(task, script)
    member.land()
    return member.client.show(task)


@pytest.mark.parametrize(
    "form", ["path", "path-flat", "finder-flat", "finder", "links", "variable"]
)
def test_a_check_imports_the_merge(worker, monkeypatch, form):
    member = worker(branch="main", check=CHECK)
    package = install(member.clone, form, monkeypatch)
    assert "AssertionError" in str(land(member, f"echo 'TOTAL = 4' > {package}/sums.py"))
    assert "ModuleNotFoundError" in str(land(member, f"rm -r {package}"))
    (member.clone / package / "sums.py").write_text("unfinished (")
    assert land(member, "touch good")["landing"]["status"] == "checked"


@pytest.mark.parametrize(
    ("check", "is_refused"),
    [
        (f"PYTHONPATH=. {CHECK}", True),
        ("python -I tests/check.py", True),
        (f"PYTHONPATH=src {CHECK}", False),
        (f"PYTHONPATH=$PYTHONPATH:. {CHECK}", False),
    ],
)
def test_a_check_is_refused_only_if_it_imports_the_checkout(worker, monkeypatch, check, is_refused):
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    member = worker(branch="main", check=check)
    install(member.clone, "path", monkeypatch)
    shown = land(member, "touch good")
    assert shown["stage"] == ("landing" if is_refused else "done")
    if is_refused:
        assert (shown["wait"]["code"], shown["wait"]["needs_person"]) == ("checks_checkout", True)
        assert "shop.pth" in shown["wait"]["message"] and "--setup" in shown["wait"]["hint"]


def test_dependencies_and_a_shadowed_sitecustomize_still_load(worker, monkeypatch):
    # Debian's Python has a `sitecustomize` of its own, which comes before the environment's.
    loaded = 'hasattr(os, "customized") or sitecustomize.__file__.startswith("/usr/lib/")'
    program = f"import dependency, os, sitecustomize; assert {loaded}"
    check = f"python -c '{program}' && test ! -e */*/__pycache__"
    member = worker(branch="main", check=f"{CHECK} && {check}")
    install(member.clone, "path", monkeypatch)
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    site = next(member.clone.glob(".venv/lib/python3*/site-packages"))
    (site / "dependency.py").touch()
    (site / "sitecustomize.py").write_text("import os; os.customized = True")
    assert land(member, "touch good")["stage"] == "done"


def test_a_program_on_the_path_is_the_merges(worker, monkeypatch):
    member = worker(branch="main", check="verify")
    sh(member.clone, "mkdir bin; echo true > bin/verify; chmod +x bin/verify")
    sh(member.clone, "git add -A; git commit -qm verify; git push -q")
    monkeypatch.setenv("PATH", f"{member.clone}/bin{os.pathsep}{os.environ['PATH']}")
    assert "exited with 9" in str(land(member, "echo 'exit 9' > bin/verify"))


def test_a_command_in_the_users_checkout_is_left_alone(worker):
    assert own_code.redirect(("true",), {}, worker().clone) == (("true",), {})


@pytest.mark.parametrize(
    ("setting", "hook", "helper"),
    [
        ("core.hooksPath .husky", ".husky/pre-push", ".husky/_/husky.sh"),
        ("core.hooksPath tools/hooks", "tools/hooks/pre-push", "tools/hooks/local [1].sh"),
        ("a.b c", ".git/hooks/pre-push", "lefthook-local.yml"),
        ("mesh.copy scripts/own.sh", ".git/hooks/pre-push", "scripts/own.sh"),
    ],
)
def test_a_hook_gets_its_ignored_helpers(worker, origin, setting, hook, helper):
    member = worker(branch="main", check=f"test ! -e '{helper}'")
    for name, text in ((hook, f"#!/bin/sh\n. './{helper}'\ntest ! -e .env\n"), (helper, ":")):
        (member.clone / name).parent.mkdir(parents=True, exist_ok=True)
        (member.clone / name).write_text(text)
    sh(
        member.clone,
        f"chmod +x {hook}; git add -A; git rm -q --cached ':(literal){helper}'\n"
        "git commit -q --allow-empty -m hook; git push -q --no-verify\n"
        f"git config {setting}; touch .env; printf '*.sh\\n*.yml\\n.env\\n' >> .git/info/exclude",
    )
    assert [land(member, f"touch {name}")["stage"] for name in "ab"] == ["done", "done"]
    assert helper not in sh(origin, "git ls-tree -r --name-only main")
