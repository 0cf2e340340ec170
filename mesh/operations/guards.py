"""
Guards: policy checks on a write's effect, whichever operation or interface it comes from.

`Context.submit` passes every batch of writes through all guards. A guard raises to refuse the
batch, or returns writes to add to it, such as an audit record. Guards are named by string, like
handlers, because features are layered above operations.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Final, TypeAlias

if TYPE_CHECKING:
    from mesh.core.writes import Write
    from mesh.operations.context import Context

Guard: TypeAlias = "Callable[[Context, Sequence[Write]], Awaitable[Sequence[Write]]]"

_GUARDS: Final[tuple[str, ...]] = (
    "mesh.operations.token_scope:check",
    "mesh.features.automation.ownership:check",
    "mesh.features.policy.transitions:check",
    "mesh.features.policy.authorship:check",
)


@cache
def guards() -> list[Guard]:
    """Import and return the guards (policy checks on every write), in execution order."""
    return [resolve_name(name) for name in _GUARDS]
