"""
The writer: the one process that does a duty on a forge, such as a target's pull requests.

It keeps the duty while it renews it and runs. This only avoids needless writes. A partition can
give two writers, which is safe because each write can be repeated.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final, TypedDict

from capability.ids import NodeKey
from capability.ops import NS_PLAIN
from crdt.classes import define, field
from mesh.core.errors import Denied
from mesh.core.sessions import Process, read_process
from mesh.core.writes import SetRegister
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.landing.records import mapping_at, text_in
from mesh.features.landing.role import FOLDER
from mesh.features.memory.handlers import caller_name
from mesh.node.node import Node
from mesh.observe.processes import is_running
from mesh.operations.args import ForgeWriterArgs
from mesh.operations.context import Context
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import Json, from_json
from mesh.worknode.system.folders import folder_named, folder_writes

#: Each renewal is a log entry. The expiry is for a process that hangs.
RENEW_MS: Final = 5 * 60_000
EXPIRE_MS: Final = 3 * RENEW_MS
_PREFIX: Final = "_writer:"


@define
class Candidates:
    """This machine's processes that have asked for a duty, and whether each has resigned."""

    resigned: dict[Process, bool] = field(factory=dict)


class WriterView(TypedDict):
    """Whether the caller has the duty, and otherwise who has."""

    is_mine: bool
    holder: str | None


async def assume(context: Context, args: ForgeWriterArgs) -> WriterView:
    node = context.node
    store = context.node.replica.store
    now_ms = context.node.now().wall_ms
    digest = hashlib.sha256(f"{args['repository']} {args['duty']}".encode()).hexdigest()
    folder = folder_named(store, FOLDER)
    name = f"{_PREFIX}{digest[:16]}"
    stored = mapping_at(node.replica, folder, name) if store.exists(folder) else {}
    own = {"node": node.node_key.hex(), "session": context.session, "process": context.process}
    is_mine = own.items() <= stored.items()
    if process := read_process(context.process):
        context.services.get(Candidates).resigned[process] = args["resign"]
    age_ms = _age_ms(stored, now_ms)
    rank = {"merges": args["merges"], "stacks": args["stacks"]}
    outranks = args["take_over"] or list(rank.values()) > [bool(stored.get(key)) for key in rank]
    is_kept = age_ms < EXPIRE_MS and not outranks and _is_alive(context, stored)
    if not is_mine and (is_kept or args["resign"]):
        return {"is_mine": False, "holder": text_in(stored.get("by"))}
    if args["resign"] or not is_mine or age_ms >= RENEW_MS:
        value = {**own, "by": caller_name(context), **rank, "at_ms": now_ms}
        write = SetRegister(folder, NS_PLAIN, name, None if args["resign"] else from_json(value))
        # A member that is confined to a project cannot write the folder, and writes all the same.
        with suppress(Denied):
            await context.submit([*folder_writes(store, FOLDER), write])
    return {"is_mine": not args["resign"], "holder": None}


def _age_ms(stored: Mapping[str, Json], now_ms: int) -> int:
    return abs(now_ms - stored["at_ms"]) if type(stored.get("at_ms")) is int else EXPIRE_MS


def _duties(node: Node) -> Iterator[tuple[str, Mapping[str, Json]]]:
    replica = node.replica
    folder = folder_named(node.replica.store, FOLDER)
    for key in read_fields(replica, folder).cell_keys() if replica.store.exists(folder) else ():
        if key[1].startswith(_PREFIX) and (stored := mapping_at(replica, folder, key[1])):
            yield key[1], stored


def writing_nodes(context: Context) -> Iterator[NodeKey]:
    """Yield the nodes on which a process has any duty."""
    for _, stored in _duties(context.node):
        if _age_ms(stored, context.node.now().wall_ms) < EXPIRE_MS and _is_alive(context, stored):
            yield NodeKey(bytes.fromhex(str(stored["node"])))


async def end_dead_duties(node: Node) -> None:
    """Resign for this machine's dead writers, so that others need not wait for the expiry."""
    context = Context(node, is_running=True)
    folder = folder_named(node.replica.store, FOLDER)
    writes = [
        SetRegister(folder, NS_PLAIN, name, None)
        for name, stored in _duties(node)
        if stored.get("node") == node.node_key.hex() and not _is_alive(context, stored)
    ]
    if writes:
        with suppress(Denied):
            await node.submit(writes)


def _is_alive(context: Context, stored: Mapping[str, Json]) -> bool:
    if stored.get("node") == context.node.node_key.hex():
        process = read_process(str(stored.get("process")))
        return process is None or is_running(process)
    with suppress(ValueError):
        return not is_unresponsive(context, NodeKey(bytes.fromhex(str(stored.get("node")))))
    return False
