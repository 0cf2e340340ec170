"""
Copies of attached files for an agent, of a task's input, and of what a prompt has no room for.

They are inside its working folder, which is the one place that every agent's tools and every
sandbox can read. Git ignores them, and they are removed before the work is committed.
"""

from __future__ import annotations

import os
import shutil
import unicodedata
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from attrs import define

from mesh.api.socket.download import download
from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError, NotFound
from mesh.core.file_names import safe_file_name
from mesh.runs.outcomes import Outcome, Report
from mesh.worker.plain import brief_of
from mesh.worker.protocols import Abort, Assignment, Command

if TYPE_CHECKING:
    from mesh.features.coding_agents.attachments import Attachment

Entry = Mapping[str, Any]

#: Guesses: the files that a prompt lists, and the bytes that are copied for each run.
LISTED_MAX: Final = 50
COPIED_BYTES_MAX: Final = 100 * 1024 * 1024
#: Of people's text in a prompt, which is about 20,000 tokens and more than one message can have.
SAID_CHARACTERS_MAX: Final = 80_000
_LABEL_CHARACTERS: Final = 40
_INPUT: Final = ".input.json"
_SAID: Final = ".earlier-messages.md"
#: Gemini CLI refuses to read ignored files. It strips the space, and so takes the second line for
#: an exception, while to git that is one more name.
_IGNORE: Final = b"*\n !*\n"
_FETCH_S_MAX: Final = 600.0
#: How long a worker passes over a task whose files it cannot get. A guess.
_SKIP_S: Final = 60.0
_SKIP_S_MAX: Final = 1_800.0


def folder_of(task: str) -> str:
    """Return the folder of a task's copies. Several tasks may share a working folder."""
    return f".mesh-files-{task[:ID_CHARACTERS]}"


def input_file(task: Mapping[str, Any], folder: Path) -> str | None:
    """Return the path of the copy of a task's input, if it has one."""
    return (
        str(folder.absolute() / folder_of(task["id"]) / _INPUT) if task.get("has_input") else None
    )


def beyond_prompt(entries: Sequence[Entry]) -> list[Entry]:
    """Return the oldest of people's entries in a work log, for which a prompt has no room."""
    said = [entry for entry in entries if not entry["is_agent"]]
    room = SAID_CHARACTERS_MAX
    while said and (room := room - len(said[-1]["text"]) - _LABEL_CHARACTERS) >= 0:
        said.pop()
    return said


def _name_of(file: Attachment) -> str:
    """A model would write a decomposed letter, as in a name from macOS, as one character."""
    return safe_file_name(unicodedata.normalize("NFC", file["name"]))


def _places(brief: Mapping[str, Any]) -> Iterator[tuple[Attachment, str | None]]:
    """Yield the listed files, each with the path of its copy, or None if it is too large."""
    room = COPIED_BYTES_MAX
    taken = set()
    for file in brief.get("attachments", ())[:LISTED_MAX]:
        folders = [file["on"]] if file["on"] else []
        if file["is_from_agent"]:
            folders.append("from-agents")
        path = "/".join([*folders, name := _name_of(file)])
        if path.casefold() in taken or name == "from-agents":
            path = "/".join([*folders, f"{file['short']}-{name}"])
        taken.add(path.casefold())
        fits = file["size"] <= room
        room -= file["size"] * fits
        yield file, path if fits else None


def prompt_lines(task: Mapping[str, Any], brief: Mapping[str, Any]) -> list[str]:
    """Return the lines of a prompt that name the files."""
    lines = []
    if task.get("has_input"):
        lines.append(f"- `{folder_of(task['id'])}/{_INPUT}` (the task's input)")
    for file, path in _places(brief):
        name = f"{folder_of(task['id'])}/{path}" if path else safe_file_name(file["name"])
        notes = [f"id {file['short']}", f"{file['size']:,} bytes"]
        if file["on"]:
            notes.append(f"of the {file['on_kind']} {file['on']}")
        if path and path.rpartition("/")[2] != _name_of(file):
            notes.append("a later file has its name")
        if file["is_from_agent"]:
            notes.append("made by an agent")
        if not path:
            notes.append("not copied")
        lines.append(f"- `{name}` ({', '.join(notes)})")
    if more := brief.get("attachments", ())[LISTED_MAX:]:
        items = dict.fromkeys(f"`mesh file list {it['on'] or task['short']}`" for it in more)
        lines.append(f"- {len(more)} more: {', '.join(items)}")
    if said := beyond_prompt(brief.get("work_log", ())):
        what = f"{len(said)} earlier messages from people, which apply like those below"
        lines.append(f"- `{folder_of(task['id'])}/{_SAID}` ({what}; read all of it)")
    advice = (
        "Read those that concern your work first, and look at images. These copies are never "
        "committed, so copy out what the work must contain. `mesh file get ID PATH` saves any file."
    )
    return [*lines, "", advice] if lines else []


@define
class Copies:
    """The copies for one attempt, of the files of *task*, below the working *folder*."""

    assignment: Assignment
    task: str
    folder: Path
    _is_first: bool = True
    _is_made: bool = False

    def provide(self, command: Command) -> None:
        """
        Make fresh copies for an agent's first *command*, and for a later one that names them.

        Raises Abort if a person's file on a task cannot be had, since the agent would guess.
        """
        # A session that is resumed has the names from an earlier prompt.
        is_due = self._is_first or folder_of(self.task).encode() in command.stdin
        self._is_first = False
        brief = brief_of(self.assignment, self.task) if is_due and command.resident else {}
        said = beyond_prompt(brief.get("work_log", ()))
        has_input = is_due and self.assignment.task.get("has_input")
        if not (has_input or said or brief.get("attachments")):
            return
        self._is_made = True
        self.close()
        with self._create(".gitignore") as ignore:
            ignore.write(_IGNORE)
        if has_input:
            text = self.assignment.client.call("values_input", {"node": self.assignment.task["id"]})
            with self._create(_INPUT) as target:
                target.write(f"{text}\n".encode())
        if said:
            texts = (f"## {it['kind']} by {it['by']}, {it['at']}\n\n{it['text']}\n" for it in said)
            with self._create(_SAID) as target:
                target.write("\n".join(texts).encode(errors="replace"))
        for file, path in _places(brief):
            if path is not None:
                self._copy(file, path, brief["work_log"])

    def _copy(self, file: Attachment, path: str, log: Sequence[Entry]) -> None:
        client = self.assignment.client
        with self._create(path) as target:
            try:
                download(partial(client.call_once, timeout_s=_FETCH_S_MAX), file["id"], target)
            except MeshError as error:
                is_needed = file["on_kind"] == "task" and not file["is_from_agent"]
                if is_needed and error.code != NotFound.code:
                    remedy = f"to do without it, a person can run: mesh file delete {file['short']}"
                    text = f"{error.message} — {remedy}"
                    if not any(entry["text"].endswith(remedy) for entry in log):
                        with suppress(MeshError):
                            client.call_once("comment", {"node": self.task, "text": text})
                    # Each claim counts against a budget's limit on runs.
                    skip_s = min(_SKIP_S * self.assignment.attempt**2, _SKIP_S_MAX)
                    later = Report(Outcome.DEFERRED, text, retry_after_s=0, skip_s=skip_s)
                    raise Abort(later) from error
                client.echo(f"{self.assignment.task['short']}: {error.message}")
                target.seek(0)
                target.truncate()
                target.write(f"This file is not available: {error.message}\n".encode())

    def _create(self, path: str) -> BinaryIO:
        """Open a new file. A command may have left links in the folder, so none is followed."""
        *folders, name = folder_of(self.task), *path.split("/")
        with ExitStack() as opened:
            opened.callback(os.close, at := os.open(self.folder, os.O_DIRECTORY))
            for folder in folders:
                with suppress(FileExistsError):
                    os.mkdir(folder, dir_fd=at)
                at = os.open(folder, os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=at)
                opened.callback(os.close, at)
            return open(name, "xb", opener=partial(os.open, mode=0o666, dir_fd=at))

    def close(self) -> None:
        if self._is_made:
            shutil.rmtree(path := self.folder / folder_of(self.task), ignore_errors=True)
            with suppress(OSError):
                path.unlink()
