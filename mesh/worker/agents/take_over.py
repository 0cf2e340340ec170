"""Letting a person continue a confined session, in the folder in which it ran."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from mesh.storage import agent_sessions
from mesh.storage.agent_sessions import SessionRecord
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.preparation import THROWAWAY
from mesh.worker.git.worktrees.worktree import Worktree


def find_confined(
    home: Path, agent: str, words: Sequence[str]
) -> tuple[Path, SessionRecord] | None:
    """Return the place and the record of the confined session whose id is among *words*."""
    for task in agent_sessions.tasks_with_sessions(home):
        for place, record in agent_sessions.sessions_of(home, task):
            if record.is_confined and record.agent == agent and record.id in words:
                return place, record
    return None


@contextmanager
def checked_out(record: SessionRecord) -> Iterator[Path]:
    """
    Yield the session's folder, which no worker uses during the block. Raises Busy if one does.

    The next worker commits what is left in a task's worktree, and removes it.
    """
    folder = Path(record.folder)
    if record.head is None:
        folder.mkdir(0o700, parents=True, exist_ok=True)
        yield folder
        return
    repository = Repository.open(Path(record.origin))
    worktree = Worktree(repository, folder)
    is_temporary = folder.parent.name.startswith(THROWAWAY)
    with repository.lock(folder.parent.name if is_temporary else folder.name, wait=False):
        if not worktree.is_usable():
            # The branch of a task that has landed is gone.
            tip = repository.resolve(f"refs/heads/{record.head}")
            commit = tip or repository.resolve(record.head) or "HEAD"
            worktree.add(commit, record.head if tip else None)
        yield folder
