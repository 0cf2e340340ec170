"""
Groups: the sets of tasks whose failures a worker keeps apart.

A group is the tasks of one tenant, or else of one swarm, that have the same declared handler. One
customer's revoked key, or one kind's bug, then pauses only its group. A broken worker or an outage
fails in every group, so the worker pauses as a whole when three groups begin to fail. In that
count, all groups of one tenant count as one, and so do all groups of one handler.

A handler's tasks in all tenants are a further, *wider* group. It stands between a tenant's group
and the whole, and pauses when three tenants begin to fail. So a bug in one handler pauses that
handler for all tenants at once, and the other handlers go on.

`group_pacers` applies this to a Python loop, and `group_breakers` to `mesh work`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from attrs import define, field

#: The groups whose failures a worker remembers, and that one request for tasks may name.
GROUPS_MAX: Final = 1_000
#: A paused group is forgotten once its try has found no task for this long, while the worker has
#: succeeded elsewhere. Otherwise a batch that has ended would keep its worker listed as paused.
FORGOTTEN_AFTER_S: Final = 30.0


class Group(NamedTuple):
    """
    A group, as the node describes it with each claim.

    Attributes:
        swarm: The id of the tenant or nearest swarm, or else of the root.
        handler: The name of the declared handler; empty for other tasks.
        path: The path of *swarm*, for people.
        app: If *swarm* is a tenant: the id of its parent.
    """

    swarm: str = ""
    handler: str = ""
    is_tenant: bool = False
    path: str = ""
    app: str = ""

    @classmethod
    def of(cls, view: Mapping[str, Any] | None) -> Group:
        return cls(**{name: view[name] for name in cls._fields if name in view}) if view else cls()

    @property
    def key(self) -> str:
        return group_key(self.swarm, self.handler)

    @property
    def name(self) -> str:
        return group_name(self.path, self.handler)

    @property
    def wider(self) -> Group | None:
        """The group of this handler's tasks in all tenants; None unless it is a tenant's."""
        if not (self.is_tenant and self.handler):
            return None
        return Group(self.app, self.handler, path=self.path.rpartition("/")[0])

    def with_wider(self) -> list[Group]:
        return [self] if self.wider is None else [self, self.wider]

    def is_new_among(self, failing: Iterable[Group]) -> bool:
        """Whether this group or its tenant is not yet *failing*, and so counts for the whole."""
        if self.is_tenant:
            return all(other.swarm != self.swarm for other in failing)
        return all(other.key != self.key for other in failing)


#: The group of all tasks from a node that names none.
ONLY_GROUP: Final = Group()


@define
class SeenGroups:
    """Tells whether a worker has had only one group, whose pause is then the worker's."""

    _keys: set[str] = field(factory=set)

    def note(self, group: Group) -> None:
        if len(self._keys) < 2:
            self._keys.add(group.key)

    def is_only(self, group: Group) -> bool:
        return self._keys <= {group.key} and not group.is_tenant


def group_key(swarm: str, handler: str) -> str:
    """Return the text that names a group in requests and in a worker's status."""
    return f"{swarm} {handler}".rstrip()


def split_key(key: str) -> tuple[str, str]:
    swarm, _, handler = key.partition(" ")
    return swarm, handler


def group_name(path: str, handler: str) -> str:
    return f"{handler} in {path}" if handler else path
