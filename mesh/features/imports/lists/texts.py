"""The text of a file, in whatever encoding somebody's program has saved it; and its words."""

from __future__ import annotations

import codecs
import re
from typing import Final

from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.worknode.fuzzy_match import choice_of, composed
from mesh.worknode.kinds import TASK_STATUSES

_OTHERS: Final = {
    b"PK\x03\x04": "a workbook or an archive: save the sheet as CSV first",
    b"SQLite format 3": "a database, not a list",
    b"\x1f\x8b": "compressed: gunzip it first",
    b"%PDF": "a PDF, not a list",
    b"\xd0\xcf\x11\xe0": "an old workbook or document: save the sheet as CSV first",
}
_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
#: Characters that nobody sees.
_UNSEEN: Final = re.compile("[\0\u200b\u2060\ufeff\u00ad]")
#: What was copied out of a chat or a page.
_FENCED: Final = re.compile(r"\s*```\w*\n(.*)\n```\s*", re.DOTALL)
#: Nobody here holds what somebody was at elsewhere.
_FREE: Final = {"claimed": "pending", "in_progress": "pending", "ready": "pending"}


def decoded(data: bytes) -> str:
    """
    The text, with line ends of one kind.

    Raises:
        UsageError: It is no text.
    """
    for magic, what in _OTHERS.items():
        if data.startswith(magic):
            raise UsageError(f"this is {what}")
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), "")
    # Of a text in Latin letters every second byte is zero.
    if not encoding and data[:200].count(b"\0") > len(data[:200]) // 4:
        encoding = "utf-16-le" if data[1:2] == b"\0" else "utf-16-be"
    try:
        text = data.decode(encoding or "utf-8")
    except UnicodeDecodeError:
        # What old spreadsheets write.
        text = data.decode("cp1252", errors="replace")
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    fenced = _FENCED.fullmatch(text)
    return fenced[1] if fenced else text


def clean(text: str) -> str:
    """A text without what nobody sees, and no space at its ends."""
    return composed(_UNSEEN.sub("", text).replace("\u00a0", " ").replace("\u202f", " ")).strip()


def set_status(item: Item, said: str, meant: str = "") -> None:
    """
    The state that a word means; of one that is not known the word stays as a label.

    *meant* is the same in words that are known everywhere, where *said* has others.
    """
    if not said:
        return
    known = choice_of(meant or said, TASK_STATUSES)
    item.fields["source_status"] = said
    item.fields["status"] = _FREE.get(known or "", known or "pending")
    if known is None:
        item.label(said)


class Names:
    """Ids for what has none: the title, and its number where several have the same."""

    def __init__(self) -> None:
        self._count: dict[str, int] = {}

    def of(self, title: str) -> str:
        """The id of the next thing of that title."""
        word = " ".join(title.split()).casefold()[:200]
        self._count[word] = count = self._count.get(word, 0) + 1
        return word if count == 1 else f"{word} ({count})"
