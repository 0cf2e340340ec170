"""
What this machine's coding agents last said of their logins: a file each, in the home.

Workers write the files, so that a reserve outlasts them. The node tells the other machines.
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from mesh.core.allowances import ALLOWANCES_MAX, Allowance
from mesh.storage.replacing import replace_file
from mesh.storage.worker_registry import FOLDER as WORKERS

_FOLDER: Final = Path(WORKERS, "logins")
#: The limit on each stored number. As a time, it is the year 3000.
_NUMBER_MAX: Final = 32_503_680_000


class LoginUsage(NamedTuple):
    """The *allowances* of one login of *agent*, and when a usage limit last refused a run."""

    agent: str
    allowances: tuple[Allowance, ...] = ()
    limited_s: float = 0.0

    @property
    def reported_s(self) -> float:
        return max([self.limited_s, *(it.reported_s for it in self.allowances)])


def as_rows(usage: LoginUsage) -> list[object]:
    """Return *usage* as lists of texts and whole numbers, which a field can hold too."""
    allowances = [
        [it.name, round(100 * it.used_percent), round(it.resets_at_s or 0), int(it.reported_s)]
        for it in usage.allowances
    ]
    return [usage.agent, allowances, int(usage.limited_s)]


def from_rows(rows: object) -> LoginUsage | None:
    """Read the result of `as_rows`, leaving out whatever is malformed."""
    match rows:
        case [str(agent), list(listed), int(limited_s), *_] if 0 <= limited_s < _NUMBER_MAX:
            allowances = filter(None, map(_allowance, listed[:ALLOWANCES_MAX]))
            return LoginUsage(agent, tuple(allowances), limited_s)
    return None


def _allowance(row: object) -> Allowance | None:
    match row:
        case [str(name), int(hundredths), int(resets_at_s), int(reported_s), *_]:
            if all(0 <= it < _NUMBER_MAX for it in (hundredths, resets_at_s, reported_s)):
                return Allowance(name, hundredths / 100, resets_at_s or None, reported_s)
    return None


def read(home: Path, login: str) -> LoginUsage | None:
    with suppress(OSError, ValueError):
        return from_rows(json.loads((home / _FOLDER / login).read_bytes()))
    return None


def read_all(home: Path) -> list[LoginUsage]:
    """Return every login's usage, the latest report first."""
    found = (read(home, path.name) for path in sorted((home / _FOLDER).glob("*")))
    return sorted(filter(None, found), key=lambda it: -it.reported_s)


def write(home: Path, login: str, usage: LoginUsage) -> None:
    """Store the *usage* of *login*, which must be a valid file name. Raises OSError."""
    (home / WORKERS).mkdir(mode=0o700, exist_ok=True)
    (home / _FOLDER).mkdir(exist_ok=True)
    replace_file(home / _FOLDER / login, json.dumps(as_rows(usage)))
