"""The warnings of a node inside a program, which has no `mesh status` in front of a person."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import trio

from mesh.api.sdk.errors import log_warning
from mesh.core.addresses import CONNECTING, text_of
from mesh.node.node import Node

#: A connection that is lost for this long is worth a warning. Most return sooner.
LOST_S: Final = 30.0
_REVIEW_S: Final = 5.0
_POLL_S: Final = 0.05
_NAMED_MAX: Final = 3


def relay_problems(node: Node) -> Iterator[str]:
    """Yield the cause and the remedy for each relay that *node* cannot use."""
    rows: list[Any] = node.tunnel_rows()
    for row in rows:
        if row["problem"] and row.get("remedy"):
            restart = ", and restart the program" if row["needs_restart"] else ""
            yield f"cannot use the relay {row['host']}: {row['problem']}; {row['remedy']}{restart}"


async def report_relays(node: Node, timeout_s: float) -> None:
    """Wait for the first attempt at each relay, and warn of those that failed."""
    with trio.move_on_after(timeout_s):
        while any(row["problem"] == CONNECTING for row in node.tunnel_rows()):  # noqa: ASYNC110
            await trio.sleep(_POLL_S)
    for problem in relay_problems(node):
        log_warning(problem)


async def watch_connections(node: Node, *, needs_peer: bool) -> None:
    """Warn once of each lasting loss of a relay or, if the node *needs_peer*, of all its peers."""
    since_s: float | None = None
    has_warned = False
    while True:
        await trio.sleep(_REVIEW_S)
        problems = list(relay_problems(node))
        if needs_peer and not problems and not node.hellos():
            problems = [_isolation(node)]
        if not problems:
            since_s = None
            has_warned = False
        elif since_s is None:
            since_s = trio.current_time()
        elif not has_warned and trio.current_time() - since_s >= LOST_S:
            has_warned = True
            log_warning("; ".join(problems))


def _isolation(node: Node) -> str:
    failed = [view for view in node.known_peers() if view.addresses and view.last_error]
    tried = [f"; {it.name or text_of(it.addresses[0])}: {it.last_error}" for it in failed]
    return (
        f"this node has reached no member for {LOST_S:g} s, and keeps trying"
        f"{''.join(tried[:_NAMED_MAX])}. Start a member, or if it has moved, name it in `peers`"
    )
