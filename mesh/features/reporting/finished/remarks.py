"""What agents have said of finished work: its gist, their assumptions, and reviewers' notes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.features.agents.attempt_notes import cut, notes_of, summary_of
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.gates import check_id
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.outputs.files import files_of
from mesh.worknode.syntax.text import id_text

_LINE_CHARACTERS_MAX: Final = 300
_LISTED_MAX: Final = 5
_CODE_BLOCK: Final = re.compile(r"^ *```.*?(?:^ *```|\Z)", re.MULTILINE | re.DOTALL)
_BULLET: Final = re.compile(r"\s*(?:[-*+•]|\d{1,2}[.)]) +")
_SENTENCE_END: Final = re.compile(r"(?<=[.!?]) +(?=[A-Z])")
_NOTHING: Final = re.compile(r"(?:none|nothing|n/a)?\W*", re.IGNORECASE)
#: The label that a prompt asks for, and the words of an agent that does not use it.
ASSUMED: Final = r"assum(?:ed|ptions?)", r"\b(?:I|we)(?: have|'ve)? assumed?\b|^assum(?:ed|ing) "
NOTED: Final = r"notes?|nits?|caveats?", r"\b(?:but|however|although|minor|nit|note|consider)\b"


class Image(TypedDict):
    """A picture that was attached while the task was worked on."""

    id: str
    name: str
    size: int
    media_type: str


class Remarks(TypedDict):
    """A finished task's summary or answer in one `line`, and what else a person should see."""

    line: str
    assumed: list[str]
    review_notes: list[str]
    images: list[Image]


def remarks_on(replica: Replica, task: WorknodeId) -> Remarks:
    store = replica.store
    summary = summary_of(replica, task) or ""
    delivery = history_of(store, task).latest
    review = ""
    if delivery is not None and store.exists(check := check_id(task, delivery.attempt)):
        review = (summary_of(replica, check) or "").partition("Approved: ")[2]
    return {
        "line": gist(summary),
        "assumed": statements(summary, *ASSUMED),
        "review_notes": statements(review, *NOTED),
        "images": _images(replica, task),
    }


def assumed_in_plans(replica: Replica, goal: WorknodeId) -> list[str]:
    return statements("\n".join(note.text for note in notes_of(replica, goal)), *ASSUMED)


def _lines(text: str) -> Iterator[str]:
    for line in _CODE_BLOCK.sub("", text).replace("**", "").splitlines():
        yield " ".join(line.removeprefix("Then: ").split())


def gist(text: str) -> str:
    """Return the first paragraph of *text* that says something, without headings or assumptions."""
    words: list[str] = []
    for line in _lines(text):
        if line.startswith("#") or line == "No changes.":
            continue
        said, *assumed = re.split(r"(?:^\W*| )Assum(?:ed|ptions?):", line, maxsplit=1)
        words += said.split()
        if words and (assumed or not (line or words[-1].endswith(":"))):
            break
    return cut(" ".join(words), _LINE_CHARACTERS_MAX)


def statements(text: str, label: str, cue: str) -> list[str]:
    """Return what follows *label* on a line or as a list, or else the sentences with *cue*."""
    labelled = list[str]()
    cued = list[str]()
    is_listing = False
    for whole in filter(None, _lines(text)):
        bullet = _BULLET.match(whole)
        line = whole[bullet.end() :] if bullet else whole
        if found := re.search(rf"(?:^[#\s]*|[.!;] )(?:{label})(?::|$)(.*)", line, re.IGNORECASE):
            labelled.append(found[1].strip())
            is_listing = not found[1]
        elif is_listing := is_listing and bool(bullet):
            labelled.append(line)
        cued += [it for it in _SENTENCE_END.split(line) if re.search(cue, it, re.IGNORECASE)]
    said = dict.fromkeys(it for it in labelled or cued if not _NOTHING.fullmatch(it))
    return [cut(it, _LINE_CHARACTERS_MAX) for it in said][:_LISTED_MAX]


def _images(replica: Replica, task: WorknodeId) -> list[Image]:
    """Return the latest picture of each name. Those from before the first run are instructions."""
    claims = replica.store.task_state(task).claims
    latest = {
        file.name: Image(
            id=id_text(file.id), name=file.name, size=file.size, media_type=file.media_type
        )
        for file in sorted(files_of(replica.store, task), key=lambda file: file.created_ms)
        if file.media_type.startswith("image/") and not file.is_deleted
        if (creation := replica.store.creation(file.id))
        if any(by == file.author and it.hlc < creation[1].hlc for (by, _), it in claims.items())
    }
    return list(latest.values())[-_LISTED_MAX:]
