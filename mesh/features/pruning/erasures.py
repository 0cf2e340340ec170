"""
The archived subtrees that wait for the next pruning, which is then at most a day away.

Each pruning rewrites every member's database, so the erasures of a day should share one. A request
holds for one archiving: it ends if the item is restored, even if it is then archived again.
"""

from __future__ import annotations

from typing import Final

from attrs import evolve

from capability.ids import TRASH, WorknodeId
from mesh.core.errors import Precondition
from mesh.features.pruning import keeper_file
from mesh.node.node import Node
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import id_bytes, id_text

#: The keeper reads its file every few seconds. A guess.
ERASURES_MAX: Final = 1_000


def require_room(node: Node, item: WorknodeId) -> None:
    if len(waiting(node) - {item}) >= ERASURES_MAX:
        raise Precondition(
            f"{ERASURES_MAX:,} subtrees already wait for the next pruning, which is the limit",
            hint="leave out --later, which prunes all of them now",
        )


def request_for(node: Node, item: WorknodeId) -> dict[str, int]:
    """Return a request that holds for the present archiving of *item*."""
    return {id_text(item): _restored_hlc(node.replica.store, item)}


def add(node: Node, request: dict[str, int]) -> None:
    """Have the next pruning remove the item of *request*."""
    noted = keeper_file.load(node)
    others = waiting(node)
    requests = {it: hlc for it, hlc in noted.erasures.items() if id_bytes(it) in others}
    is_day_running = noted.daily_s is not None or bool(noted.erasures)
    ran_ms = noted.ran_ms if is_day_running else node.now().wall_ms
    keeper_file.save(node, evolve(noted, erasures=requests | request, ran_ms=ran_ms))


def waiting(node: Node) -> set[WorknodeId]:
    """Return the items whose request holds, and that no pruning has removed yet."""
    store = node.replica.store
    requests = {id_bytes(it): hlc for it, hlc in keeper_file.load(node).erasures.items()}
    return {
        item
        for item, hlc in requests.items()
        if item is not None and store.exists(item) and _restored_hlc(store, item) == hlc
    }


def due(node: Node) -> set[WorknodeId]:
    """Return those of `waiting` that have no open work which their archiving had not seen."""
    return {item for item in waiting(node) if not node.astray.open_tasks(item)}


def forget_ended(node: Node) -> None:
    noted = keeper_file.load(node)
    left = waiting(node)
    requests = {it: hlc for it, hlc in noted.erasures.items() if id_bytes(it) in left}
    keeper_file.save(node, evolve(noted, erasures=requests))


def _restored_hlc(store: Store, item: WorknodeId) -> int:
    """Return the last move on the path of *item* that was no archiving; -1 if not archived."""
    path = [item, *ancestors_of(store, item)]
    if TRASH not in path:
        return -1
    moves = (move for it in path if it != TRASH for move in store.worknodes[it].moves.values())
    stamps = (move.key[0] for move in moves if move.parent != TRASH)
    return max((hlc for hlc in stamps if isinstance(hlc, int)), default=0)
