"""The field `exclusive`, which says whether the new tasks below an item are exclusive."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.lookup.reading import Readable, read_fields

SETTING: Final = "exclusive"
ALWAYS: Final = "always"
AUTO: Final = "auto"
NEVER: Final = "never"


def exclusive_setting(replica: Readable, parent: WorknodeId) -> tuple[str, WorknodeId]:
    """Return the value that applies to new tasks of *parent*, and the item that has it."""
    for ancestor in (parent, *ancestors_of(replica.store, parent)):
        choice = read_fields(replica, ancestor).register(NS_PLAIN, SETTING)
        if isinstance(choice, str) and choice in {ALWAYS, AUTO, NEVER}:
            return choice, ancestor
    return NEVER, replica.store.root


def always_exclusive_by(replica: Readable, parent: WorknodeId) -> WorknodeId | None:
    """Return the item whose `exclusive=always` covers the new tasks of *parent*, if any."""
    choice, owner = exclusive_setting(replica, parent)
    return owner if choice == ALWAYS else None
