"""What an agent is told when its pull request comes back."""

from __future__ import annotations

from typing import Final

from mesh.worker.forge import text
from mesh.worker.forge.decisions import Return
from mesh.worker.forge.evidence import Evidence
from mesh.worker.forge.protocol import Note, PullRequest
from mesh.worker.git.worktree import name_files

#: Failed jobs whose logs are read, and the room for all of them.
_LOGS_MAX: Final = 3
_LOG_CHARACTERS: Final = 3_000


def feedback(evidence: Evidence, pull: PullRequest, action: Return) -> tuple[list[str], list[str]]:
    """Return a headline followed by the findings, and everyone whose text is in them."""
    forge, authors = evidence.forge, {review.author for review in action.reviews}
    kinds = {
        "requested changes": action.reviews,
        "failed CI": action.jobs,
        "a conflict": action.conflicts,
    }
    items = [f"Pull request #{pull.number} has {' and '.join(k for k in kinds if kinds[k])}."]
    if action.conflicts:
        items.append(f"It conflicts with {pull.base} in {name_files(action.conflicts)}.")
    if action.cause == "stale":
        items.append(
            f"The same jobs failed on {pull.base}, whose fix is now merged into your folder."
        )
    for review in action.reviews:
        items.append(f"{review.author} requested changes: {text.visible(review.body)}")
        for note in forge.notes(pull.number, review):
            items.append(f"- {_place(note)}: {text.visible(note.body)}")
            if (first := note.answers) and evidence.hears(pull, first.author):
                authors.add(first.author)
                items.append(f"  In reply to {first.author}: {text.visible(first.body)}")
    room = _LOG_CHARACTERS // max(1, min(len(action.jobs), _LOGS_MAX))
    for at, job in enumerate(action.jobs):
        items.append(f"CI job {job.name[:200]} failed: {job.summary[:room]} {job.url[:300]}")
        if at < _LOGS_MAX and (log := text.log_end(forge.log(pull.head, job), room)):
            items.append(f"The end of its log:\n{log}")
    return items, sorted(authors)


def _place(note: Note) -> str:
    if not note.line:
        return note.path
    lines = f"{note.first_line}-{note.line}" if note.first_line else note.line
    return f"{note.path}:{lines}{' (before the change)' * note.is_on_old}"
