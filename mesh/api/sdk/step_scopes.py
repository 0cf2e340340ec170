"""
Which step the calling code is in, and how a step is known again in a later run.

A step is known by its name, and by how often that name has been used within the enclosing step or
run. So skipping a stored step, with all the steps and questions inside it, renumbers no other.

Parallel branches would number the calls of one name in an order that varies between runs, and get
each other's results. That is refused.
"""

from __future__ import annotations

import asyncio
import hashlib
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from contextvars import ContextVar
from itertools import count
from typing import Final

from crdt.classes import define, field, frozen
from mesh.api.sdk.errors import Fail

_NAME_CHARACTERS_MAX: Final = 200
#: Orders the calls of all threads.
_ticks: Final = count()


@frozen(eq=False)
class _Branch:
    """A task or thread that calls steps; `parent` is the branch that has started it."""

    owner: object
    parent: _Branch | None
    began: int

    def is_within(self, other: _Branch) -> bool:
        return self is other or (self.parent is not None and self.parent.is_within(other))


_BRANCH: Final[ContextVar[_Branch | None]] = ContextVar("mesh branch", default=None)


def _current_branch() -> _Branch:
    owner, known = _task_or_thread(), _BRANCH.get()
    if known is None or known.owner is not owner:
        _BRANCH.set(known := _Branch(owner, known, next(_ticks)))
    return known


def _task_or_thread() -> object:
    with suppress(RuntimeError):
        return asyncio.current_task()
    with suppress(RuntimeError, KeyError):
        return sys.modules["trio"].lowlevel.current_task()
    return threading.current_thread()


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
    has_ended: bool = False
    _calls: dict[tuple[str, str], Iterator[int]] = field(factory=dict)
    #: The latest call of each name: its branch, when it was made, and its scope.
    _latest: dict[tuple[str, str], tuple[_Branch, int, Scope]] = field(factory=dict)

    def child(self, kind: str, name: str) -> Scope:
        """Number a call. This is safe in any thread. Raises Fail for one of parallel branches."""
        branch = _current_branch()
        self._require_order(kind, name, branch)
        number = next(self._calls.setdefault((kind, name), count(1)))
        identity = f"{self.key} {kind} {number} {name}".encode(errors="surrogatepass")
        label = name if number == 1 else f"{name} ({number})"
        path = f"{self.name} / {label}" if self.name else label
        shown = path[:_NAME_CHARACTERS_MAX].encode(errors="replace").decode()
        scope = Scope(self, hashlib.blake2b(identity, digest_size=12).hexdigest(), shown)
        self._latest[kind, name] = branch, next(_ticks), scope
        return scope

    def _require_order(self, kind: str, name: str, branch: _Branch) -> None:
        if (latest := self._latest.get((kind, name))) is None or latest[0] is branch:
            return
        other, tick, scope = latest
        # A branch may use a name again after one that it has started and awaited.
        has_overlapped = branch.began < tick and not other.is_within(branch)
        if has_overlapped or not scope.has_ended:
            raise Fail(
                f"parallel branches call task.{kind} with {name!r:.60}, and could get each other's "
                f"results when the task resumes; put the item into it: f'{name:.20} {{item}}'"
            )

    def lineage(self) -> list[Scope]:
        """Return this scope and those around it, the run's last."""
        return [self, *(self.parent.lineage() if self.parent else ())]

    def innermost(self) -> Scope:
        """Return the scope that the calling code is in, if that lies within this one."""
        current = SCOPE.get()
        return current if current is not None and self in current.lineage() else self


SCOPE: Final[ContextVar[Scope | None]] = ContextVar("mesh step", default=None)
