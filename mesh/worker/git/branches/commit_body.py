"""The body of a landing's commit: agents' text, made unable to act on git or on a forge."""

from __future__ import annotations

import re
import textwrap
from typing import TYPE_CHECKING, Final

from mesh.worker.git.branches.task_branch import one_line
from mesh.worker.git.clones.process import valid_unicode
from mesh.worker.git.clones.repository import Repository
from mesh.worker.inert_text import inert
from mesh.worker.shell import mask

if TYPE_CHECKING:
    from mesh.features.landing.credits import Credits

SUMMARY_CHARACTERS_MAX: Final = 4_000
_COLUMNS: Final = 72
_CONTROL: Final = re.compile(r"\x1b\[[0-9;]*[A-Za-z]|[\0-\x08\x0e-\x1f\x7f-\x84\x86-\x9f]")
#: Lines that tools take for a trailer, a comment, or the start of a patch.
_ACTIVE_LINE: Final = re.compile(
    r"\s*(?:(?!Then: )[\w-]+\s*:|BREAKING CHANGE|#|---|diff -|From |This reverts |\(cherry picked)"
)


def publishes_output(repository: Repository) -> bool:
    """Whether a task command's output may reach the git server, where nothing can redact it."""
    return repository.flag("mesh.commitOutput", default=False)


def summary_text(credits_: Credits) -> str:
    summary = mask(credits_["summary"] or "")
    if len(summary) > SUMMARY_CHARACTERS_MAX:
        summary = summary[:SUMMARY_CHARACTERS_MAX] + "…"
    return _harmless(summary)


def credit_text(credits_: Credits) -> str:
    """Name the goal, the agents and the reviewers, in sentences."""
    sentences = (
        ('Part of the goal "{}".', credits_["goal"] or ""),
        ("Written by {}.", " and ".join(credits_["agents"])),
        ("Reviewed by {}.", " and ".join(credits_["reviewers"])),
    )
    return _harmless("\n".join(form.format(one_line(name)) for form, name in sentences if name))


def _harmless(text: str) -> str:
    """Wrap *text*, break its references and mentions, and quote any line that tools would obey."""
    lines = (
        part
        for line in _CONTROL.sub("", valid_unicode(text)).strip().splitlines()
        for part in textwrap.wrap(line, _COLUMNS, break_long_words=False, break_on_hyphens=False)
        or [""]
    )
    return inert("\n".join(f"> {line}" if _ACTIVE_LINE.match(line) else line for line in lines))
