"""The checks before a worker's first claim."""

from __future__ import annotations

import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from mesh.core.errors import MeshError, Precondition
from mesh.worker.clock import SYSTEM
from mesh.worker.git.clones import process
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes import preflight
from mesh.worker.git.remotes.remote import NoLander
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.origins import branches, script
from tests.mesh.worker.git.projects import Worker, sh

pytestmark = pytest.mark.integration


def check(member: Worker) -> list[str]:
    notes: list[str] = []
    workspace = member.workspace
    preflight.check_worker(workspace.repository, workspace.remote, member.client, notes.append)
    return notes


@pytest.mark.full
@pytest.mark.parametrize(
    ("commands", "via", "cause"),
    [
        ("git branch mesh", "origin", "this clone has a branch named mesh"),
        ("git push -q origin main:mesh", "origin", "origin has a branch named mesh"),
        ("git config commit.gpgSign true; git config gpg.program false", "origin", "cannot sign"),
        ("git -C ../origin.git branch -m main trunk", "origin", "main is gone"),
        (
            "git config remote.origin.receivepack 'echo Access denied >&2; false'",
            "origin",
            "refused this machine's credentials",
        ),
        (
            "echo '* filter=lfs' > .gitattributes; git add .; git commit -qm lfs; git push -q",
            "mesh",
            "uses Git LFS",
        ),
    ],
)
def test_a_broken_set_up_is_named(worker: Workers, commands: str, via: str, cause: str) -> None:
    member = worker(branch="main", via=via)
    sh(member.clone, commands)
    with pytest.raises(MeshError, match=cause):
        check(member)


def test_a_good_set_up_pushes_nothing_and_offline_is_no_error(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main")
    assert check(member) == [] and branches(origin) == ["main"]
    sh(member.clone, "git remote set-url origin ../unplugged")
    (note,) = check(member)
    assert note.startswith("starting offline")


@pytest.mark.full
def test_a_worker_waits_for_the_first_lander_instead_of_using_its_own_branch(
    worker: Workers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preflight, "LANDER_WAIT_S", 0)
    member, lander = (worker(name, branch="main", via="mesh") for name in ("one", "two"))
    sh(member.clone, "git remote remove origin; git commit -q --allow-empty -m private")
    connection = SimpleNamespace(
        note=lambda _: lander.take_role(), stopping=threading.Event(), clock=SYSTEM
    )
    arguments = (lambda: check(member), connection)
    with pytest.raises(NoLander):
        preflight.wait_for_lander(*arguments, is_patient=False)
    preflight.wait_for_lander(*arguments, is_patient=True)
    assert member.lander.remote.known_tip() == sh(lander.clone, "git rev-parse main")


@pytest.mark.quick
def test_an_old_git_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = '*version) echo git version 2.30.2;; *) printf "%s\\n" --path-format=absolute a b'
    script(tmp_path / "git", f'case "$*" in {answers};; esac')
    monkeypatch.setattr(process, "GIT", str(tmp_path / "git"))
    with pytest.raises(Precondition, match=r"version 2\.30\.2.*2\.31"):
        Repository.open(tmp_path)
