"""A person's commits on the target of the `--via mesh` lander that it cannot merge and publish."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from capability.ops import NS_PLAIN
from mesh.core.writes import SetRegister
from mesh.features.landing import role
from mesh.operations.args import LanderUnpublishedArgs
from mesh.operations.context import Context
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import from_json
from mesh.worknode.system.folders import folder_named
lazy from mesh.features.landing.records import mapping_at

_PREFIX: Final = "_unpublished:"


class Unpublished(NamedTuple):
    """A target whose local branch on the lander's `machine` needs a person's merge."""

    repository: str
    branch: str
    machine: str


async def record(context: Context, args: LanderUnpublishedArgs) -> role.RoleView:
    """Record whether the lander's local branch needs a merge. Only a change is written."""
    replica = context.node.replica
    target = role.Role(context, args["repository"], args["branch"])
    view = target.require()
    name = f"{_PREFIX}{target.name}"
    stored = {"repository": target.repository, "branch": target.branch, "term": target.term}
    value = stored if args["needs_merge"] else {}
    if mapping_at(replica, target.folder, name) != value:
        await context.submit([SetRegister(target.folder, NS_PLAIN, name, from_json(value or None))])
    return view


def unpublished(context: Context) -> Iterator[Unpublished]:
    """Yield what current landers have recorded. A takeover ends its predecessor's record."""
    replica = context.node.replica
    folder = folder_named(replica.store, role.FOLDER)
    for key in read_fields(replica, folder).cell_keys() if replica.store.exists(folder) else ():
        if key[1].startswith(_PREFIX) and (stored := mapping_at(replica, folder, key[1])):
            target = role.Role(context, str(stored.get("repository")), str(stored.get("branch")))
            if stored.get("term") == target.term:
                yield Unpublished(target.repository, target.branch, str(target.stored.get("name")))
