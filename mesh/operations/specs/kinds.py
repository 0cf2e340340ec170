"""Operation specs for kinds."""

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
            help="List the kinds of items and their fields.",
            text="`fields` omits the fields that all kinds share.",
            answer=f"a list of {_ANSWER}",
            may="read",
        ),
        Operation(
            "kind_add",
            "mesh.features.tree.kinds:kind_add",
            (
                Argument("name", required=True, place="NAME", help="The name of the kind."),
                Argument(
                    "fields",
                    "texts",
                    default=(),
                    option="--field",
                    value="FIELD",
                    help=(
                        "A field and its type: `size:int`, `parts:set:node` (a set of item "
                        "references), or `taste=sweet,sour` (one of these values). The default "
                        "type is text. Repeatable."
                    ),
                ),
                Argument(
                    "status",
                    value="A,B,…",
                    help="The allowed statuses; the first is the initial one.",
                ),
                Argument(
                    "rename",
                    "pairs",
                    default=(),
                    value="OLD=NEW",
                    help="Rename a field and keep its values. Repeatable.",
                ),
                Argument("about", value="TEXT", help="A short description."),
            ),
            effect="write",
            help="Define a kind of item, or extend an existing one.",
            text="Existing definitions are kept. Built-in kinds cannot be changed.",
            answer=_ANSWER,
            needs="ADMIN",
            errors=((4, "a built-in kind has that name"), (6, "permission denied")),
        ),
    ),
    groups=(("kind", "List or add kinds of items."),),
)
