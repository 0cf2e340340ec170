"""The stored alerts that are still raised: a machine that is down, an escalation, a plan."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.features.index.items import State
from mesh.features.index.service import ready_index
from mesh.features.index.subtrees import inside
from mesh.features.reporting.waits import Found, new_wait
from mesh.operations.context import Context
from mesh.worknode.delivery import QUESTION
from mesh.worknode.names import is_archived
from mesh.worknode.reading import read_fields
from mesh.worknode.text import id_bytes

#: The latest alerts that are listed.
ALERTS_MAX: Final = 50
_RAISED: Final = f"""
    SELECT id FROM item WHERE state = {State.OTHER} AND kind = 'alert' AND choice = 'raised'
    ORDER BY created_hlc DESC LIMIT {ALERTS_MAX}
"""  # noqa: S608 - constants only


async def open_alerts(context: Context, root: WorknodeId) -> list[Found]:
    """Return the raised alerts, except those of questions and of tasks outside *root*."""
    index, replica = await ready_index(context.node), context.node.replica
    is_inside, found = inside(replica.store, root), []
    for (alert,) in index.rows(_RAISED) if index else ():
        is_question = read_fields(replica, alert).register(NS_PLAIN, QUESTION)
        if is_question or is_archived(replica.store, alert):
            continue
        view = context.view(alert)
        related = view["fields"].get("related")
        tasks = [id_bytes(str(one)) for one in related] if isinstance(related, list) else []
        if not tasks or any(map(is_inside, tasks)):
            hint = str(view["fields"].get("remedy") or f"see mesh show {view['short']}")
            wait = new_wait("alert", view["title"], hint, since=view["created"]["at"])
            found.append(Found(wait, view["id"]))
    return found
