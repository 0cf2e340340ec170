"""Measuring a task's change in a checkout that it shares with other work."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.features.policy.commits import Span, measure
from tests.mesh.worker.git.projects import clone, make_origin, sh

CLAIM_S = 4_000_000_000


def at(folder: Path, second: int, script: str) -> None:
    """Run *script* as if *second* seconds after the claim; `add NAME` commits a file."""
    add = 'add() { echo "$1" >> "$1"; git add -A; git commit -qm "$1"; }'
    sh(folder, f"{add}; {script}", GIT_COMMITTER_DATE=f"@{CLAIM_S + second} +0000")


async def files(
    folder: Path, *spans: tuple[int, int | None], branch: str | None = None
) -> list[str]:
    held = [Span(CLAIM_S + start, end and CLAIM_S + end) for start, end in spans or [(0, None)]]
    return (await measure(str(folder), branch, held, ())).files


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return clone(make_origin(tmp_path), "own")


async def test_a_folder_without_commits_has_no_change(tmp_path: Path) -> None:
    assert await measure(str(tmp_path), None, [Span(0, None)], ()) == (None, [])
    at(tmp_path, 1, "git init -q; add 'neu ö'")
    assert await files(tmp_path, branch="--output=/x") == ["neu ö"]


@pytest.mark.parametrize("pull", ["--no-rebase --no-edit", "--rebase"])
async def test_only_the_tasks_own_commits_count(folder: Path, tmp_path: Path, pull: str) -> None:
    at(folder, -5, "add before")
    at(clone(tmp_path / "origin.git", "other"), 1, "add colleague; git push -q")
    at(folder, 2, f"add own; git pull -q {pull}; git push -q")
    (folder / "below").mkdir()
    assert await files(folder / "below") == ["own"]


async def test_every_claim_counts_but_not_the_time_between(folder: Path) -> None:
    for second, name in ((1, "first"), (11, "between"), (21, "second")):
        at(folder, second, f"add {name}")
    assert await files(folder, (0, 5), (20, None)) == ["first", "second"]
    at(folder, 22, "git rm -q first; git commit -qm undo")
    assert await files(folder, (0, 5), (20, None)) == ["second"]


async def test_work_merged_from_a_side_branch_counts(folder: Path) -> None:
    at(folder, 1, "git checkout -qb task; git worktree add -q ../side -b side")
    at(folder.parent / "side", 2, "add delegated")
    at(folder, 3, "git checkout -q main; add main; git checkout -q task; git merge -q side")
    at(folder, 4, "git merge -q --no-edit main")
    assert "delegated" in await files(folder, branch="task")


async def test_a_rejected_delivery_from_another_checkout_counts(folder: Path) -> None:
    at(folder, 1, "add fix")
    measured = await measure(str(folder), None, [Span(CLAIM_S, None)], ["rejected"])
    assert measured.files == ["fix", "rejected"]


async def test_without_a_reflog_the_unpublished_commits_count(folder: Path) -> None:
    at(folder, 1, "add own; rm -r .git/logs")
    assert await files(folder) == ["own"]
