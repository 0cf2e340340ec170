"""
Making an agent's text harmless on a forge, in a description or a commit message.

A forge notifies `@name`, closes the issue in `fixes #1`, and obeys `[skip ci]`. Each is broken by a
character of no width.
"""

from __future__ import annotations

import re
from typing import Final

from mesh.worker.shell import mask

BREAK: Final = "\u200b"
#: What precedes the number of an issue or a pull request.
REFERENCE: Final = r"(?:[#!]|GH-|/(?:issues|pulls?)/)(?=\d)"
_ACTIVE: Final = re.compile(
    rf"@(?=\w)|{REFERENCE}|\[(?=(?:skip|no|ci|actions)[\s_]+(?:ci|skip|actions)\])", re.IGNORECASE
)


def inert(text: str) -> str:
    return _ACTIVE.sub(rf"\g<0>{BREAK}", mask(text))
