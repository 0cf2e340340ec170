"""Options such as `--label` and `--description`, expanded into the field changes that they mean."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

_Pairs = tuple[tuple[str, Any], ...]

#: Options that set the field of the same name.
_REGISTERS: Final = ("title", "status", "priority", "due", "description", "type")
#: Options that add to a set, and the set.
_ADDITIONS: Final = {
    "label": "labels",
    "assignee": "assignees",
    "discovered_from": "discovered_from",
}
_REMOVALS: Final = {"remove_label": "labels", "remove_assignee": "assignees"}
#: Assignees that stand for the caller.
_ME: Final = frozenset({"me", "@me"})
#: Values of `--due` that clear it.
_NO_DATE: Final = frozenset({"none", "never"})


class Changes(NamedTuple):
    """Changes to an item's fields, as the options `--set`, `--add` and `--remove` give them."""

    set: dict[str, Any]
    add: _Pairs
    remove: _Pairs

    def initial(self) -> dict[str, Any]:
        """Return the `--set` and `--add` values as a new item's fields, without its title."""
        fields = dict(self.set)
        for name, value in self.add:
            existing = fields.get(name) or []
            members = existing if isinstance(existing, list) else str(existing).split(",")
            fields[name] = [
                member.strip() for member in (*map(str, members), *value.split(",")) if member
            ]
        return fields


def changes_of(args: Mapping[str, Any], caller: str, *, is_create: bool = False) -> Changes:
    """
    Collect all field changes from the arguments of `mesh create` or `mesh update`.

    The assignee `me` is replaced by the name *caller*.
    """

    def members(options: Mapping[str, str]) -> _Pairs:
        return tuple(
            (field, caller if field == "assignees" and value in _ME else value)
            for option, field in options.items()
            for value in args.get(option) or ()
            if value.strip()
        )

    names = _REGISTERS[1:] if is_create else _REGISTERS
    registers = {name: args[name] for name in names if args.get(name) is not None}
    if args.get("breakdown"):
        registers["breakdown"] = "true"
    if criteria := [text.strip() for text in args.get("acceptance") or () if text.strip()]:
        listed = "\n".join(f"- {text}" for text in criteria)
        registers["acceptance_criteria"] = listed if criteria[1:] else criteria[0]
    if registers.get("due", "").lower() in _NO_DATE:
        registers["due"] = ""
    return Changes(
        dict(args["set"]) | registers,
        (*args.get("add", ()), *members(_ADDITIONS)),
        (*args.get("remove", ()), *members(_REMOVALS)),
    )
