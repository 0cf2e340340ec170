"""
What a token for one part of the mesh may ask: only of Worknodes in that part.

What it writes is judged by every member, since its session has a grant for that part alone. What it
reads nobody but this door can hold back.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from capability.ids import TRASH, WorknodeId
from mesh.api.http.tokens import Token
from mesh.core.errors import Denied
from mesh.replica.replica import Replica
from mesh.worknode.resolve import resolve
from mesh.worknode.store import Store
from mesh.worknode.text import id_bytes

#: What such a token may ask, with the arguments that name Worknodes.
_NAMES: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("show", "history", "tree", "update", "archive", "watch"), ("node",)),
    **dict.fromkeys(("claim", "renew", "release", "progress", "fail"), ("node",)),
    **dict.fromkeys(("list", "search", "ready", "backlog"), ("under",)),
    "create": ("under", "after"),
    "move": ("node", "under"),
    "done": ("node", "under"),
}
#: Arguments that mean everything where they are not given.
_WHOLE: Final = {"under": _NAMES, "node": frozenset({"tree", "watch"})}


def confined(replica: Replica, token: Token, operation: str, given: dict[str, Any]) -> Any:
    """The arguments, kept to the token's part of the mesh. Raises Denied."""
    if not token.under:
        return given
    names = _NAMES.get(operation)
    if names is None:
        raise Denied(
            f"the token {token.name!r} is for one part of the mesh, and not for {operation}",
            hint=f"it may ask {', '.join(sorted(_NAMES))}",
        )
    home = id_bytes(token.under)
    assert home is not None, "a token has the whole id"
    for name in names:
        value = given.get(name)
        if value is None:
            if operation in _WHOLE.get(name, ()):
                given = {**given, name: token.under}
            continue
        for text in value if isinstance(value, list) else [value]:
            if not isinstance(text, str) or not _is_in(replica.store, resolve(replica, text), home):
                raise Denied(
                    f"{text!r:.80} is not in the part that the token {token.name!r} is for",
                    hint="`list` shows what is there",
                )
    return given


def _is_in(store: Store, worknode_id: WorknodeId, home: WorknodeId) -> bool:
    """Whether *worknode_id* was born below *home*, or stands there."""
    here: WorknodeId | None = worknode_id
    while here is not None and here != home:
        birth = store.births.get(here)
        here = None if birth is None else birth.parent
    there: WorknodeId | None = worknode_id
    while here is None and there not in {None, home, TRASH}:
        assert there is not None
        there = store.parent(there)
    return here is not None or there == home
