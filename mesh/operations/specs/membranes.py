"""Operation specs for membranes, which filter the events that leave a subtree."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_NODE: Final = Argument(
    "node",
    required=True,
    place="ITEM",
    help=("The item, such as a project, whose events and descendants' events are filtered."),
)
_SHOWN: Final = "`of, version, pass, where, rename, drop, accept`"

FAMILY: Final = Family(
    "membranes",
    "Event filters",
    (
        Operation(
            "membrane_set",
            "mesh.features.events.membranes:set_",
            (
                _NODE,
                Argument(
                    "pass",
                    "texts",
                    default=(),
                    value="TYPE",
                    help=(
                        "An event type that observers outside the subtree may see: "
                        "task.completed, build.*. Repeatable."
                    ),
                ),
                Argument(
                    "where",
                    value="CONDITION",
                    help=(
                        "Show outside observers only the events of items that match this condition."
                    ),
                ),
                Argument(
                    "rename",
                    "pairs",
                    default=(),
                    value="TYPE=NAME",
                    help="Show an event type under another name to observers outside the subtree.",
                ),
                Argument(
                    "drop",
                    "texts",
                    default=(),
                    value="FIELD",
                    help="An event field to hide from observers outside the subtree. Repeatable.",
                ),
                Argument(
                    "accept",
                    "texts",
                    default=(),
                    value="TYPE:FIELDS",
                    help=(
                        "A custom event type that may be published in the subtree (with `mesh "
                        "emit`), and its required fields. Repeatable."
                    ),
                ),
            ),
            effect="write",
            help=(
                "Set a subtree's event filter (membrane), which limits the events that "
                "outside observers see."
            ),
            text="The filter applies to `mesh watch --outside`. Without --pass, only "
            "task.completed and task.failed are let out, as for a swarm that has no membrane.",
            answer=_SHOWN,
            needs="PLAN",
            errors=(_MISSING, _DENIED),
        ),
        Operation(
            "membrane_show",
            "mesh.features.events.membranes:show",
            (_NODE,),
            effect="read",
            help=(
                "List the event filters (membranes) of an item and its ancestors, nearest first."
            ),
            answer=f"a list of {_SHOWN}",
            errors=(_MISSING,),
        ),
        Operation(
            "membrane_remove",
            "mesh.features.events.membranes:remove",
            (_NODE,),
            effect="write",
            help="Remove a subtree's event filter (membrane).",
            answer=_SHOWN,
            needs="PLAN",
            errors=((3, "the item has no membrane of its own"), _DENIED),
        ),
    ),
    groups=(("membrane", "Filter the events of a subtree that outside observers see."),),
)
