"""The node's side of `mesh.runs.groups`: a task's group, and the groups that a request excludes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypedDict

from attrs import evolve

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.runs.groups import group_key, group_name, split_key
from mesh.worknode.lookup.names import ancestors_of, path_of
from mesh.worknode.swarms.tenants import is_swarm
from mesh.worknode.syntax.text import id_bytes, id_text


class GroupView(TypedDict):
    """The fields of `mesh.runs.groups.Group`."""

    swarm: str
    handler: str
    is_tenant: bool
    path: str
    app: str


def swarm_above(node: Node, task: WorknodeId) -> WorknodeId:
    """Return a task's tenant, or else its nearest swarm, or else the root."""
    store = node.replica.store
    swarms = (item for item in ancestors_of(store, task) if is_swarm(store, item))
    return node.tasks.containers.tenant_of(task) or next(swarms, store.root)


def handler_of(node: Node, task: WorknodeId) -> str:
    """Return the name of a task's declared handler; empty if it has none."""
    row = node.tasks.row(task)
    return "" if row is None else row.handler


def key_of(node: Node, task: WorknodeId) -> str:
    return group_key(id_text(swarm_above(node, task)), handler_of(node, task))


def keys_of(node: Node, task: WorknodeId) -> set[str]:
    """Return the key of a task's group, and that of its wider group if it has one."""
    swarm = swarm_above(node, task)
    handler = handler_of(node, task)
    app = _parent_of_tenant(node, swarm) if handler else None
    return {group_key(id_text(it), handler) for it in (swarm, app) if it is not None}


def _parent_of_tenant(node: Node, swarm: WorknodeId) -> WorknodeId | None:
    return node.replica.store.parent(swarm) if node.tasks.containers.is_tenant(swarm) else None


def group_view(node: Node, task: WorknodeId) -> GroupView:
    swarm = swarm_above(node, task)
    app = _parent_of_tenant(node, swarm)
    return {
        "swarm": id_text(swarm),
        "handler": handler_of(node, task),
        "is_tenant": app is not None,
        "path": path_of(node.replica, swarm),
        "app": "" if app is None else id_text(app),
    }


def swarm_in(key: str) -> WorknodeId | None:
    return id_bytes(split_key(key)[0])


def name_of_group(node: Node, key: str) -> str | None:
    """Return the name of the group with this key; None if its swarm is unknown here."""
    swarm = swarm_in(key)
    if swarm is None or not node.replica.store.exists(swarm):
        return None
    return group_name(path_of(node.replica, swarm), split_key(key)[1])


@define(eq=False)
class GroupChoice:
    """
    The groups from which one request takes tasks.

    Attributes:
        only: If set, the one group that it asks for.
        tried: The groups from which it takes one task, and which it then skips.
    """

    skipped: set[str] = field(factory=set)
    only: str | None = None
    tried: set[str] = field(factory=set)

    @classmethod
    def of(cls, args: Mapping[str, Any]) -> GroupChoice:
        return cls({*args.get("skip_groups", ())}, args.get("group"), {*args.get("try_groups", ())})

    def __str__(self) -> str:
        return repr([sorted(self.skipped), self.only, sorted(self.tried)])

    def accepts(self, node: Node, task: WorknodeId) -> bool:
        if not self.skipped and self.only is None:
            return True
        keys = keys_of(node, task)
        return keys.isdisjoint(self.skipped) and self.only in {None, *keys}

    def note_selected(self, node: Node, task: WorknodeId) -> None:
        if self.tried:
            self.skipped |= self.tried & keys_of(node, task)

    def narrowed(self, context: Context, task_filter: TaskFilter) -> TaskFilter:
        """Return a filter with which a search need not visit most of the refused tasks."""
        whole = (swarm_in(key) for key in self.skipped if not split_key(key)[1])
        if swarms := frozenset(filter(None, whole)):
            # Skipping a swarm's own tasks must not skip its tenants.
            swarms = swarms.difference(context.node.tasks.containers.with_tenants())
        only = None if self.only is None else swarm_in(self.only)
        named = ((swarm_in(key), split_key(key)[1]) for key in self.skipped)
        handlers = frozenset((swarm, handler) for swarm, handler in named if swarm and handler)
        return evolve(
            task_filter, skipped_swarms=swarms, skipped_handlers=handlers, only_swarm=only
        )
