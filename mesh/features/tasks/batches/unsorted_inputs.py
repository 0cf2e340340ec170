"""
Finding the tasks whose keys follow from JSON that a program can no longer produce.

0.12.0 has stored the members of a set within a Pydantic model in the order of its process.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from capability.ids import WorknodeId
from mesh.core.json_values import is_compared, orderless_digest
from mesh.core.step_keys import input_suffix
from mesh.features.policy import tenants
from mesh.operations.args import ValuesKeysArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.items.compose import HASHED_KEY_BYTES, shared_key
from mesh.worknode.items.declared import scope_of
from mesh.worknode.items.resolve import resolve
from mesh.worknode.resumption.made_tasks import made_by_era
from mesh.worknode.swarms.inputs import input_details, input_of


async def keys(context: Context, args: ValuesKeysArgs) -> list[list[str]]:
    """Cost: O(children of the maker), or without one O(tasks of the app or tenant)."""
    replica = context.node.replica
    prefix = args["prefix"]
    slices = TimeSlices(context.node)
    stored_keys = set()
    texts = Counter[str]()
    for task in _candidates(context, args):
        await slices.next()
        key = origin.key if (origin := replica.store.origins.get(task)) else b""
        if not key.startswith(f"{prefix}:".encode()) and len(key) != HASHED_KEY_BYTES:
            continue
        if not is_compared(input_details(replica, task)) and (text := input_of(replica, task)):
            stored_keys.add(key)
            texts[text] += 1
    found = (
        (text, prefix + input_suffix(text, occurrence))
        for text, count in texts.items()
        for occurrence in range(1, count + 1)
    )
    return [[orderless_digest(text), key] for text, key in found if shared_key(key) in stored_keys]


def _candidates(context: Context, args: ValuesKeysArgs) -> Iterable[WorknodeId]:
    store = context.node.replica.store
    if args["maker"] is not None:
        made = made_by_era(store.worknodes[resolve(context.node.replica, args["maker"])])
        return [task for tasks in made.values() for task in tasks if context.can_see(task)]
    parent = context.subtree(args["under"])
    if args["tenant"] is not None:
        parent = tenants.find(context, parent, args["tenant"]) or parent
    places = {parent, *context.node.tasks.containers.places_in(scope_of(store, parent))}
    return [task for it in places if context.can_see(it) for task in store.tree.family(it)]
