"""Rows: operations on kinds of Worknodes."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

_ANSWER: Final = "`name, version, help, open, status, fields: [{name, type, value, choices}]`"

FAMILY: Final = Family(
    "kinds",
    "Kinds",
    (
        Operation(
            "kind_list",
            "mesh.features.tree.kinds:kind_list",
            effect="read",
            help="The kinds that there are.",
            text="A field that every kind has is not among the `fields`.",
            answer=f"a list of {_ANSWER}",
            may="read",
        ),
        Operation(
            "kind_add",
            "mesh.features.tree.kinds:kind_add",
            (
                Argument("name", required=True, place="NAME", help="What it is called."),
                Argument(
                    "fields",
                    "texts",
                    default=(),
                    option="--field",
                    value="FIELD",
                    help="`size:int`, `parts:set:node`, `taste=sweet,sour`; else text. Repeatable.",
                ),
                Argument(
                    "status", value="A,B,…", help="What its status may be, the first at once."
                ),
                Argument("about", value="TEXT", help="What it is, in a few words."),
            ),
            effect="write",
            help="Register a kind, or add to one.",
            text="What was registered before stays; a kind that ships cannot be changed.",
            answer=_ANSWER,
            needs="ADMIN",
            errors=((4, "a kind of that name ships"), (6, "no capability covers it")),
        ),
    ),
    groups=(("kind", "List the kinds of Worknodes, or add one."),),
)
