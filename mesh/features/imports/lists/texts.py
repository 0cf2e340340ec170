"""Decoding and cleaning of the text of a list."""

from __future__ import annotations

import re
from typing import Final

from mesh.features.imports.file_text import file_text
from mesh.worknode.syntax.fuzzy_match import composed

_INVISIBLE: Final = re.compile("[\0\u200b\u2060\ufeff\u00ad]")
#: A whole file in one code fence, as copied from a chat.
_FENCED: Final = re.compile(r"\s*```\w*\n(.*)\n```\s*", re.DOTALL)


def decoded(data: bytes, encoding: str | None = None) -> str:
    """Return the `file_text` of a list, with normalized line endings and without a code fence."""
    text = file_text(data, encoding).replace("\r\n", "\n").replace("\r", "\n")
    fenced = _FENCED.fullmatch(text)
    return fenced[1] if fenced and "\n```" not in fenced[1] else text


def clean(text: str) -> str:
    """Remove invisible characters and surrounding space."""
    return composed(_INVISIBLE.sub("", text).replace("\u00a0", " ").replace("\u202f", " ")).strip()
