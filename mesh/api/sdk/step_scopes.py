"""
Which step the calling code is in, and how a step is known again in a later run.

A step is known by its name, and by how often that name has been used within the enclosing step or
run. So skipping a stored step, with all the steps and questions inside it, renumbers no other.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextvars import ContextVar
from itertools import count
from typing import Final

from crdt.classes import define, field

_NAME_CHARACTERS_MAX: Final = 200


@define(eq=False)
class Scope:
    """
    One call of a step, map or question; or a whole run, which has no `parent`.

    Attributes:
        name: For people, with the names of the enclosing steps.
        era: Set for a `task.map` while it creates its children.
        was_spared: It has gone on after a `spend` although the run was to end.
        is_spoilt: Its code has met a stop, so what it returns is not its result.
    """

    parent: Scope | None = None
    key: str = ""
    name: str = ""
    began_s: float = 0.0
    era: str | None = None
    was_spared: bool = False
    is_spoilt: bool = False
    _calls: dict[tuple[str, str], Iterator[int]] = field(factory=dict)

    def child(self, kind: str, name: str) -> Scope:
        """Number a call. This is safe in any thread."""
        number = next(self._calls.setdefault((kind, name), count(1)))
        identity = f"{self.key} {kind} {number} {name}".encode(errors="surrogatepass")
        label = name if number == 1 else f"{name} ({number})"
        path = f"{self.name} / {label}" if self.name else label
        shown = path[:_NAME_CHARACTERS_MAX].encode(errors="replace").decode()
        return Scope(self, hashlib.blake2b(identity, digest_size=12).hexdigest(), shown)

    def lineage(self) -> list[Scope]:
        """Return this scope and those around it, the run's last."""
        return [self, *(self.parent.lineage() if self.parent else ())]

    def innermost(self) -> Scope:
        """Return the scope that the calling code is in, if that lies within this one."""
        current = SCOPE.get()
        return current if current is not None and self in current.lineage() else self


SCOPE: Final[ContextVar[Scope | None]] = ContextVar("mesh step", default=None)
