"""Rows: operations on membranes, which say what events of a place are told outside."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_MISSING: Final = (3, "no such Worknode")
_DENIED: Final = (6, "no capability covers it")
_NODE: Final = Argument("node", required=True, place="NODE", help="A place: a swarm, a project.")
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
                    help="What is told outside: task.completed, build.*. Repeatable.",
                ),
                Argument("where", value="CONDITION", help="Only of Worknodes that fulfil this."),
                Argument(
                    "rename", "pairs", default=(), value="TYPE=NAME", help="As it is told outside."
                ),
                Argument(
                    "drop",
                    "texts",
                    default=(),
                    value="FIELD",
                    help="A field of events' data that stays inside. Repeatable.",
                ),
                Argument(
                    "accept",
                    "texts",
                    default=(),
                    value="TYPE:FIELDS",
                    help="What `mesh emit` may tell of it, and what data that needs. Repeatable.",
                ),
            ),
            effect="write",
            help="Say which events of a place are told to who follows from outside.",
            text="Who asks for them by `mesh watch --outside` hears no others. Without --pass: "
            "tasks that are completed or have failed, as of swarms that say nothing.",
            answer=_SHOWN,
            needs="PLAN",
            errors=(_MISSING, _DENIED),
        ),
        Operation(
            "membrane_show",
            "mesh.features.events.membranes:show",
            (_NODE,),
            effect="read",
            help="Which membranes are around a Worknode, the innermost first.",
            answer=f"a list of {_SHOWN}",
            errors=(_MISSING,),
        ),
        Operation(
            "membrane_remove",
            "mesh.features.events.membranes:remove",
            (_NODE,),
            effect="write",
            help="Take the membrane of a place away.",
            answer=_SHOWN,
            needs="PLAN",
            errors=((3, "it has none of its own"), _DENIED),
        ),
    ),
    groups=(("membrane", "Which events of a place are told outside."),),
)
