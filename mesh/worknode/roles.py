"""
Roles: names for what a member may do, as templates that people read and edit.

A role that somebody has changed is a register `role:NAME` in the namespace `config` of the root
Worknode. It is read when an invitation or a grant is made; what was granted before stays as it is.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from capability import permissions as p
from capability.ops import NS_CONFIG
from capability.values import TAG_PAIRS, Value
from crdt.cells import REGISTER, RegisterCell
from crdt.classes import frozen
from mesh.core.errors import UsageError
from mesh.worknode.fuzzy_match import alternatives, as_choice
from mesh.worknode.store import Store

#: Names of the registers, in the namespace `config` of the root, that define roles.
ROLE_PREFIX: Final = "role:"


@frozen
class Role:
    """What whoever has it may do: permission bits, and the same in words for people."""

    name: str
    perms: int
    help: str = ""
    is_shipped: bool = True
    #: What agents of this role run on, if somebody has said so.
    model: str = ""

    def to_value(self) -> Value:
        """What a `role:NAME` register holds."""
        allows = ",".join(p.names(self.perms)).lower()
        model = (("model", self.model),) if self.model else ()
        return (TAG_PAIRS, ("allows", allows), ("help", self.help), *model)

    @classmethod
    def from_value(cls, name: str, value: Value) -> Role | None:
        """The role that a register defines; None if this version cannot read it."""
        if not isinstance(value, tuple) or value[:1] != (TAG_PAIRS,):
            return None
        found = {pair[0]: pair[1] for pair in value[1:] if isinstance(pair, tuple)}
        allows, about, model = (found.get(key, "") for key in ("allows", "help", "model"))
        if not (isinstance(allows, str) and isinstance(about, str) and isinstance(model, str)):
            return None
        try:
            perms = p.parse(allows)
        except ValueError:
            return None
        return cls(name, perms, about, False, model) if perms & p.READ else None


_WORKER: Final = p.READ | p.COMMENT | p.WRITE | p.CREATE | p.CLAIM | p.EXECUTE | p.OWN
#: The three tiers of a swarm that governs itself: nobody attests what he has made himself.
_EXECUTIVE: Final = p.READ | p.COMMENT | p.WRITE | p.CREATE | p.PLAN | p.DELEGATE | p.OWN
_VALIDATION: Final = p.READ | p.COMMENT | p.CREATE | p.CLAIM | p.APPROVE | p.OWN
_COORDINATOR: Final = _WORKER | p.APPROVE | p.DELEGATE | p.PLAN | p.ARCHIVE

#: From the most to the least, but for `member`, which an invitation gives unless it says otherwise.
SHIPPED: Final[Mapping[str, Role]] = {
    role.name: role
    for role in (
        Role("member", p.MEMBER, "works on everything, and may invite others"),
        Role("root", p.ALL, "everything, as the founder's key may, but for taking that back"),
        Role("steward", _COORDINATOR | p.REVOKE, "looks after members: lets in, and puts out"),
        Role("coordinator", _COORDINATOR, "plans, hands out work, frees what others hold"),
        Role("worker", _WORKER, "takes tasks and does them; lets nobody in"),
        Role("validator", p.READ | p.COMMENT | p.APPROVE, "reads, comments and approves"),
        Role("executive", _EXECUTIVE, "plans and decides, calls people; takes no tasks"),
        Role(
            "implementation", _WORKER & ~p.EXECUTE, "takes tasks below its project, and does them"
        ),
        Role("validation", _VALIDATION, "checks what was delivered, and attests it"),
        Role("observer", p.READ, "reads everything and changes nothing"),
    )
}


def roles_of(store: Store) -> dict[str, Role]:
    """The roles of this mesh: those that ship, as changed here, and its own."""
    found = dict(SHIPPED)
    record = store.worknodes.get(store.root)
    for (ns, name, type_code), cell in sorted((record.cells if record else {}).items()):
        if ns == NS_CONFIG and type_code == REGISTER and name.startswith(ROLE_PREFIX):
            assert isinstance(cell, RegisterCell)
            role = Role.from_value(name.removeprefix(ROLE_PREFIX), cell.value)
            if role is not None:
                found[role.name] = role
    return found


def role_of(store: Store, name: str) -> Role:
    """The role of that name, in whatever case of letters. Raises UsageError."""
    roles = roles_of(store)
    role = roles.get(name) or roles.get(as_choice(name))
    if role is None:
        known = alternatives(name, list(roles))
        raise UsageError(f"no role {name!r:.80}", hint=f"{known}; see `mesh roles`")
    return role
