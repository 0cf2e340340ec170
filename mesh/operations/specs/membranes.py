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
    help="The item whose subtree the event filter covers, such as a swarm.",
)
_SHOWN: Final = "`of, version, pass, where, rename, drop, accept`"

FAMILY: Final = Family(
    "membranes",
    "Membranes",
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
                        "An event type that may leave the subtree: task.completed, build.*. "
                        "Repeatable."
                    ),
                ),
                Argument(
                    "where",
                    value="CONDITION",
                    help="Let out only the events of items that match this condition.",
                ),
                Argument(
                    "rename",
                    "pairs",
                    default=(),
                    value="TYPE=NAME",
                    help="Rename an event type when it leaves the subtree.",
                ),
                Argument(
                    "drop",
                    "texts",
                    default=(),
                    value="FIELD",
                    help="A field to remove from outgoing events. Repeatable.",
                ),
                Argument(
                    "accept",
                    "texts",
                    default=(),
                    value="TYPE:FIELDS",
                    help=(
                        "An event type that `mesh emit` may publish in the subtree, with its "
                        "required fields. Repeatable."
                    ),
                ),
            ),
            effect="write",
            help="Choose which of a subtree's events `mesh watch --outside` shows.",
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
            help="List the event filters (membranes) that apply to an item, innermost first.",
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
    groups=(("membrane", "Filter the events that leave a subtree."),),
)
