"""
Roles: named, editable sets of permissions.

A customised role is the register `role:NAME` in the root's `config` namespace. It is read when a
ticket or a grant is issued; existing grants do not change.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, TypedDict

from capability import permissions as p
from capability.bodies import RUNS_ONLY
from capability.ops import NS_CONFIG
from capability.values import TAG_PAIRS, Value
from crdt.cells import REGISTER, RegisterCell
from crdt.classes import frozen
from mesh.core.errors import UsageError
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.fuzzy_match import alternatives, as_choice

#: The prefix of the registers that define roles.
ROLE_PREFIX: Final = "role:"


@frozen
class Role:
    """A named set of permission bits that can be granted to a member, with a description."""

    name: str
    perms: int
    help: str = ""
    is_built_in: bool = True
    #: The model that agents in this role use, if one was set.
    model: str = ""
    #: Only a built-in role has any.
    caveats: tuple[tuple[int, Value], ...] = ()

    def to_value(self) -> Value:
        """Encode the role for storage in the root item's `role:NAME` configuration field."""
        allows = ",".join(p.names(self.perms)).lower()
        model = (("model", self.model),) if self.model else ()
        return (TAG_PAIRS, ("allows", allows), ("help", self.help), *model)

    @classmethod
    def from_value(cls, name: str, value: Value) -> Role | None:
        """Decode a stored role definition; None if this version cannot read it."""
        if not isinstance(value, tuple) or value[:1] != (TAG_PAIRS,):
            return None
        pairs = {pair[0]: pair[1] for pair in value[1:] if isinstance(pair, tuple)}
        allows, description, model = (pairs.get(key, "") for key in ("allows", "help", "model"))
        if not (
            isinstance(allows, str) and isinstance(description, str) and isinstance(model, str)
        ):
            return None
        try:
            perms = p.parse(allows)
        except ValueError:
            return None
        return cls(name, perms, description, False, model) if perms & p.READ else None


class RoleView(TypedDict):
    """A role as commands display it."""

    name: str
    help: str
    allows: list[str]
    shipped: bool
    model: str | None


def view_of(role: Role) -> RoleView:
    return {
        "name": role.name,
        "help": role.help,
        "allows": [name.lower() for name in p.names(role.perms)],
        "shipped": role.is_built_in,
        "model": role.model or None,
    }


_WORKER: Final = p.READ | p.COMMENT | p.WRITE | p.CREATE | p.CLAIM | p.EXECUTE | p.OWN
#: Three roles for separation of duties: nobody attests their own work.
_EXECUTIVE: Final = p.READ | p.COMMENT | p.WRITE | p.CREATE | p.PLAN | p.DELEGATE | p.OWN
_VALIDATION: Final = p.READ | p.COMMENT | p.CREATE | p.CLAIM | p.APPROVE | p.OWN
_COORDINATOR: Final = _WORKER | p.APPROVE | p.DELEGATE | p.PLAN | p.ARCHIVE

#: The built-in roles: the default, `member`, and then by decreasing permissions.
BUILT_IN_ROLES: Final[Mapping[str, Role]] = {
    role.name: role
    for role in (
        Role("member", p.MEMBER, "creates, edits and claims items; can invite others"),
        Role("root", p.ALL, "has every permission, but cannot revoke the founder"),
        Role("steward", _COORDINATOR | p.REVOKE, "a coordinator that can also revoke members"),
        Role("coordinator", _COORDINATOR, "plans, assigns work and releases others' claims"),
        Role("worker", _WORKER, "claims and finishes tasks; cannot invite"),
        Role("validator", p.READ | p.COMMENT | p.APPROVE, "reads, comments and approves"),
        Role("executive", _EXECUTIVE, "plans, decides and escalates; claims no tasks"),
        Role(
            "implementation", _WORKER & ~p.EXECUTE, "claims and finishes the tasks of its project"
        ),
        Role(
            "runner",
            _WORKER & ~p.EXECUTE,
            "takes tasks and stores their runs; edits nothing else",
            caveats=(RUNS_ONLY,),
        ),
        Role("validation", _VALIDATION, "claims validation tasks and approves others' work"),
        Role("observer", p.READ, "has read-only access"),
    )
}


def roles_of(store: Store) -> dict[str, Role]:
    """Return the built-in permission roles by name, with this mesh's changes and additions."""
    roles = dict(BUILT_IN_ROLES)
    record = store.worknodes.get(store.root)
    for (ns, name, type_code), cell in sorted((record.cells if record else {}).items()):
        if ns == NS_CONFIG and type_code == REGISTER and name.startswith(ROLE_PREFIX):
            assert isinstance(cell, RegisterCell)
            role = Role.from_value(name.removeprefix(ROLE_PREFIX), cell.value)
            if role is not None:
                roles[role.name] = role
    return roles


def role_of(store: Store, name: str) -> Role:
    """Return the permission role *name*, ignoring case. Raises UsageError if it is unknown."""
    roles = roles_of(store)
    role = roles.get(name) or roles.get(as_choice(name))
    if role is None:
        known = alternatives(name, list(roles))
        raise UsageError(f"no role is named {name!r:.80}", hint=f"{known}; see `mesh roles`")
    return role
