"""
Token scope: which operations a token may call, and which Worknodes a confined token may touch.

Arguments are checked against the operation's spec before the handler runs, and writes are checked
by their effect. The token's session also has a grant for its subtree, which every replica enforces,
but a grant follows where a Worknode was created. These checks follow where it is now.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from capability.ids import TRASH, WorknodeId, session_id
from capability.ops import NS_PLAIN
from mesh.core.errors import Denied, UsageError
from mesh.core.writes import AddToSet, Create, Move, RemoveFromSet, SetMulti, SetRegister, Write
from mesh.operations.attempt_scope import (
    AttemptToken,
    check_writes,
    confined_arguments,
    has_own_default,
)
from mesh.operations.revoked_tokens import is_revoked
from mesh.operations.spec import Operation
from mesh.operations.specs import OPERATIONS
from mesh.operations.tokens import Token, Tokens
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import HIDDEN
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import id_text, node_of

if TYPE_CHECKING:
    from mesh.node.node import Node
    from mesh.operations.context import Context


def scoped_arguments(
    context: Context, operation: Operation, args: dict[str, Any]
) -> dict[str, Any]:
    """
    Check that the caller's API token permits this call, and return the arguments to use.

    Raises:
        Denied: The token does not allow the operation, or an argument is outside its subtree.
    """
    token = context.token
    if token is None:
        return args
    if isinstance(token, AttemptToken):
        args = confined_arguments(context.node.replica, token, operation, args)
    else:
        require_valid_token(context)
        require_operation_allowed(token, operation, args, outer=context.operation)
    args = {**args, "session": token.session}
    if not token.is_browser and "all" not in token.may:
        args.pop("person", None)
    if not token.under:
        return args
    names = operation.subtree or ()
    store = context.node.replica.store
    if names and args[names[0]] in (None, "") and not has_own_default(store, token, operation):
        args[names[0]] = token.under
    for name in names:
        value = args[name]
        for reference in value if isinstance(value, tuple) else [value] if value else []:
            _require_visible(context, token, reference)
    return args


def require_valid_token(context: Context) -> None:
    """Raise Denied if the caller's API token has expired, or the token or its agent is revoked."""
    node = context.node
    token = context.token
    if token is None or isinstance(token, AttemptToken):
        return
    if not tokens_of(node).is_valid(token, node.now().wall_ms) or is_revoked(node, token):
        raise Denied(
            f"the token {token.name!r} has expired or been revoked",
            hint="create another: mesh token create",
        )
    standing = node.replica.writer.session_grants
    # If the whole node was revoked, its owner's programs may still read what it has.
    if standing.revocation(session_id(token.session)) and not standing.revocation():
        raise Denied(
            f"the session {token.session!r} of the token {token.name!r} has been revoked",
            hint="create a token with another session: mesh token create --as SESSION",
        )


def tokens_of(node: Node) -> Tokens:
    """Return the HTTP API tokens of *node*."""
    return node.services.get(Tokens, lambda: Tokens.of(node.home.path))


def require_operation_allowed(
    token: Token, operation: Operation, args: object, *, outer: str = ""
) -> None:
    """Raise Denied unless *token* may call *operation*, directly or from the operation *outer*."""
    # `--may mcp` covers the tools, which are made of other operations.
    is_covered = outer in token.may and operation.may != "all"
    if not is_covered and not token.allows(operation, args):
        raise Denied(
            f"the token {token.name!r} does not allow {operation.name}",
            hint=f"it allows {', '.join(token.may)}; create another: mesh token create --may …",
        )
    if token.under and operation.subtree is None:
        allowed = sorted(name for name, spec in OPERATIONS.items() if spec.subtree is not None)
        raise Denied(
            f"the token {token.name!r} is confined to a subtree, so it cannot use {operation.name}",
            hint=f"it can use {', '.join(allowed)}",
        )


def _require_visible(context: Context, token: Token, reference: str) -> None:
    try:
        worknode_id = resolve(context.node.replica, reference)
    except UsageError:
        # The original message lists the candidates, which may be outside the subtree.
        raise UsageError(
            f"{reference!r:.80} does not identify exactly one item", hint="use the item's full id"
        ) from None
    if not context.can_see(worknode_id):
        raise outside_subtree_error(token, reference)


def outside_subtree_error(token: Token, reference: str) -> Denied:
    """Return the error for an item outside the subtree that the API *token* is limited to."""
    return Denied(
        f"{reference!r:.80} is outside the subtree of the token {token.name!r}",
        hint="the `list` operation shows the items that the token can access",
    )


def is_within(store: Store, worknode_id: WorknodeId, root: WorknodeId) -> bool:
    """Whether an item is *root* or below it. For an archived item, its last parent is used."""
    current: WorknodeId | None = worknode_id
    # Former parents, unlike current ones, can form a cycle.
    seen = set()
    while current is not None and current != root and current not in seen:
        seen.add(current)
        parent = store.parent(current)
        current = parent_before_trash(store, current) if parent == TRASH else parent
    return current == root


def parent_before_trash(store: Store, worknode_id: WorknodeId) -> WorknodeId | None:
    """Return the parent that an archived item had before it was archived."""
    record = store.worknodes.get(worknode_id)
    origin = store.origins.get(worknode_id)
    moves = [move for move in record.moves.values() if move.parent != TRASH] if record else []
    if moves:
        return max(moves, key=lambda move: move.key).parent
    return None if origin is None else origin.parent


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Refuse writes that change or link to items outside the subtree of the caller's API token."""
    token = context.token
    store = context.node.replica.store
    if isinstance(token, AttemptToken):
        check_writes(context, token, writes)
        # That has checked where items are created, which may be outside what the token can read.
        writes = [write for write in writes if not isinstance(write, Create)]
    if token is not None and token.under:
        for write in writes:
            for worknode_id in _affected(write):
                # Skip an item that this batch creates. Its `Create` is checked instead.
                if store.exists(worknode_id) and not context.can_see(worknode_id):
                    raise outside_subtree_error(token, id_text(worknode_id))
    return ()


def _affected(write: Write) -> Iterator[WorknodeId]:
    if not isinstance(write, Create):
        yield write.node
    match write:
        case Create(parent=parent) | Move(parent=parent):
            yield parent
        case RemoveFromSet(name=name) if name != "blocks":
            pass  # Dropping any other link changes only the item that had it.
        case AddToSet() | RemoveFromSet() | SetRegister() | SetMulti():
            target = node_of(write.value)
            if target is not None and write.ns == NS_PLAIN and not write.name.startswith(HIDDEN):
                yield target
