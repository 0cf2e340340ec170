"""
Redaction of likely secrets in command lines that other members can see.

The heuristics prefer to hide too much. Secrets belong in the environment, whose values are never
shown.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from mesh.observe.logs import SECRET_WORDS

HIDDEN: Final = "(hidden)"
#: The displayed length of one argument, which may be an entire prompt.
ARGUMENT_CHARACTERS_MAX: Final = 200
_NAMES: Final = "|".join([*SECRET_WORDS, "key", "auth", "credential", "passwd", "pwd", "bearer"])
#: An option such as `--api-key`, whose value is the next argument.
_OPTION: Final = re.compile(rf"--?[\w-]*(?:{_NAMES})[\w-]*", re.IGNORECASE)
#: `API_KEY=…`, `--token=…`, `Authorization: …`.
_PAIR: Final = re.compile(rf"([\w-]*(?:{_NAMES})[\w-]*\s*[=:]\s*).+", re.IGNORECASE | re.DOTALL)
#: `https://user:password@host`.
_USER: Final = re.compile(r"(?<=://)[^/@\s]+@")
#: A long run of mixed letters and digits, which is unlikely to be a word.
_RANDOM: Final = re.compile(r"\b(?=[A-Za-z]*\d)(?=\d*[A-Za-z])[A-Za-z0-9]{16,}")


def redacted(arguments: Sequence[str]) -> str:
    """Join command-line arguments into one line for display, with likely secrets hidden."""
    shown: list[str] = []
    is_value = False
    for argument in arguments:
        shown.append(HIDDEN if is_value else _redact_argument(argument))
        is_value = not is_value and _OPTION.fullmatch(argument) is not None
    return " ".join(shown)


def _redact_argument(argument: str) -> str:
    argument = _PAIR.sub(rf"\g<1>{HIDDEN}", argument)
    argument = _RANDOM.sub(HIDDEN, _USER.sub(f"{HIDDEN}@", argument))
    cut = (
        argument
        if len(argument) <= ARGUMENT_CHARACTERS_MAX
        else argument[:ARGUMENT_CHARACTERS_MAX] + "…"
    )
    return f'"{cut}"' if " " in cut else cut
