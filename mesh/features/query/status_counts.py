"""How many tasks have each status, from the index alone."""

from __future__ import annotations

from collections import Counter
from typing import Final

from mesh.features.index.service import current_index
from mesh.features.index.subtrees import Where, inside, pages_below
from mesh.operations.args import StatusCountsArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices

# SQLite takes `facts` from any row of a group. It has the status as it is displayed.
_GROUPS: Final = (
    "SELECT parent, choice, count(*), facts FROM item NOT INDEXED WHERE {} GROUP BY parent, choice"
)


async def status_counts(context: Context, args: StatusCountsArgs) -> dict[str, int]:
    """Count the items that `mesh list --kind task` lists. Cost: under a microsecond a row."""
    node = context.node
    root = context.subtree(args["under"])
    index = await current_index(node)
    is_inside = inside(node.replica.store, root)
    slices = query_slices(node)
    statuses: dict[str, str] = {}
    counts = Counter[str]()
    for page in pages_below(index, root, Where("kind = 'task'")):
        for parent, choice, count, facts in index.rows(_GROUPS.format(page.sql), *page.values):
            if is_inside(parent):
                if choice not in statuses:
                    statuses[choice] = index.facts(facts).status
                counts[statuses[choice]] += count
        await slices.next()
    await node.settled()
    return dict(counts.most_common())
