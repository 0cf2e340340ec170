"""
The writer: the one process that does a duty on a forge, such as a target's pull requests.

It keeps the duty while it renews it and runs. This only avoids needless writes. A partition can
give two writers, which is safe because each write can be repeated.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, TypedDict

from capability.ids import NodeKey
from capability.ops import NS_PLAIN
from mesh.core.errors import Denied
from mesh.core.sessions import read_process
from mesh.core.writes import SetRegister
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.landing.records import mapping_at, text_in
from mesh.features.landing.role import FOLDER
from mesh.features.memory.handlers import caller_name
from mesh.observe.processes import is_running
from mesh.operations.args import ForgeWriterArgs
from mesh.operations.context import Context
from mesh.worknode.folders import folder_named, folder_writes
from mesh.worknode.text import Json, from_json

#: Each renewal is a log entry. Only a process that dies on a live machine needs the expiry.
RENEW_MS: Final = 5 * 60_000
EXPIRE_MS: Final = 3 * RENEW_MS


class WriterView(TypedDict):
    """Whether the caller has the duty, and otherwise who has."""

    is_mine: bool
    holder: str | None


async def assume(context: Context, args: ForgeWriterArgs) -> WriterView:
    node, store, now_ms = context.node, context.node.replica.store, context.node.now().wall_ms
    digest = hashlib.sha256(f"{args['repository']} {args['duty']}".encode()).hexdigest()
    folder, name = folder_named(store, FOLDER), f"_writer:{digest[:16]}"
    stored = mapping_at(node.replica, folder, name) if store.exists(folder) else {}
    own = {"node": node.node_key.hex(), "session": context.session, "process": context.process}
    is_mine = own.items() <= stored.items()
    age_ms = abs(now_ms - stored["at_ms"]) if type(stored.get("at_ms")) is int else EXPIRE_MS
    outranks = args["take_over"] or (args["merges"] and not stored.get("merges"))
    is_kept = age_ms < EXPIRE_MS and not outranks and _is_alive(context, stored)
    if not is_mine and (is_kept or args["resign"]):
        return {"is_mine": False, "holder": text_in(stored.get("by"))}
    if args["resign"] or not is_mine or age_ms >= RENEW_MS:
        value = {**own, "by": caller_name(context), "merges": args["merges"], "at_ms": now_ms}
        write = SetRegister(folder, NS_PLAIN, name, None if args["resign"] else from_json(value))
        # A member that is confined to a project cannot write the folder, and writes all the same.
        with suppress(Denied):
            await context.submit([*folder_writes(store, FOLDER), write])
    return {"is_mine": not args["resign"], "holder": None}


def _is_alive(context: Context, stored: Mapping[str, Json]) -> bool:
    if stored.get("node") == context.node.node_key.hex():
        process = read_process(str(stored.get("process")))
        return process is None or is_running(process)
    with suppress(ValueError):
        return not is_unresponsive(context, NodeKey(bytes.fromhex(str(stored.get("node")))))
    return False
