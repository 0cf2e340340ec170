"""Operation specs for membranes, which filter the events that leave a subtree."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import DENIED, MISSING, Argument, Family, Operation

_NODE: Final = Argument(
    "node",
    required=True,
    place="ITEM",
    help=(
        "The subtree, such as a project, whose events the filter hides from or "
        "shows in the event stream of `mesh watch --outside`."
    ),
)
_SHOWN: Final = "`of, version, pass, where, rename, drop, accept`"

FAMILY: Final = Family(
    "events",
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
                        "An event type that passes the subtree's filter, and so appears in the "
                        "filtered event stream (`mesh watch --outside`): task.completed, build.*. "
                        "Repeatable."
                    ),
                ),
                Argument(
                    "where",
                    value="CONDITION",
                    help=(
                        "In the filtered event stream (`mesh watch --outside`), show only the "
                        "events of items that match this condition."
                    ),
                ),
                Argument(
                    "rename",
                    "pairs",
                    default=(),
                    value="TYPE=NAME",
                    help=(
                        "Show an event type under another name in the filtered event stream "
                        "(`mesh watch --outside`)."
                    ),
                ),
                Argument(
                    "drop",
                    "texts",
                    default=(),
                    value="FIELD",
                    help=(
                        "A field to remove from each event's data in the filtered event stream "
                        "(`mesh watch --outside`). Repeatable."
                    ),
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
            race="whole_definition",
            help=(
                "Set a filter on a subtree's events, to reduce the noise in the event "
                "stream of `mesh watch --outside`."
            ),
            text="The filter applies to `mesh watch --outside`. Without --pass, only "
            "task.completed, task.failed and agent.disconnected are let out, as for a swarm that "
            "has no membrane.",
            answer=_SHOWN,
            needs="PLAN",
            errors=(MISSING, DENIED),
        ),
        Operation(
            "membrane_show",
            "mesh.features.events.membranes:show",
            (_NODE,),
            effect="read",
            help=(
                "List the filters that an item's events must pass to appear in `mesh "
                "watch --outside`, nearest first."
            ),
            answer=f"a list of {_SHOWN}",
            errors=(MISSING,),
        ),
        Operation(
            "membrane_remove",
            "mesh.features.events.membranes:remove",
            (_NODE,),
            effect="write",
            race="whole_definition",
            help=(
                "Remove the filter that hides some of a subtree's events from `mesh watch "
                "--outside`."
            ),
            answer=_SHOWN,
            needs="PLAN",
            errors=((3, "the item has no membrane of its own"), DENIED),
        ),
    ),
    groups=(("membrane", "Filter the events that `mesh watch --outside` shows."),),
)
