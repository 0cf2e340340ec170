"""
Where the tasks lie that a run creates.

A child lies beside its maker, so that a machine which may work only there can create and run it.
`mesh.worknode.items.task_families` has the rules that follow a child wherever it lies.
"""

from __future__ import annotations

from itertools import product
from typing import Any

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from mesh.core.step_keys import BESIDE_SUFFIX, is_derived_key
from mesh.features.policy import tenants
from mesh.operations.context import Context
from mesh.worknode.items.compose import shared_key
from mesh.worknode.items.declared import scope_of
from mesh.worknode.items.task_families import is_of_handler
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.resumption.made_tasks import made_by_era
from mesh.worknode.syntax.text import id_text


class Placing:
    """
    Adjusts the arguments of `create` for one request of a *maker*'s run.

    With *is_beside*, the program has named no place for them.
    """

    def __init__(self, context: Context, maker: WorknodeId, *, is_beside: bool) -> None:
        self._context = context
        self._maker = maker
        self._is_beside = is_beside
        store = context.node.replica.store
        has_run_before = len(store.task_state(maker).claims) > 1
        eras = made_by_era(store.worknodes[maker]).values() if has_run_before else ()
        self._made = {item for items in eras for item in items}
        self._places = sorted({it.parent for it in map(store.origins.get, self._made) if it})
        self._region = context.node.tasks.region(maker)

    def arguments(self, given: dict[str, Any]) -> dict[str, Any]:
        if not isinstance(key := given.get("key"), str):
            return given
        # An earlier run may have put it elsewhere, or the maker may have been moved since.
        for place, its_key in product(self._places, (key, key + BESIDE_SUFFIX)):
            is_made = worknode_id(place, CLASS_SHARED, shared_key(its_key)) in self._made
            if is_made and given.get("handler"):
                return {**given, "under": id_text(place), "tenant": None, "key": its_key}
        if not is_derived_key(key):
            return given
        context = self._context
        given = {**given, "made_by": id_text(self._maker)}
        parent = context.subtree(given.get("under"))
        store = context.node.replica.store
        is_in_project = scope_of(store, parent) != parent and not is_of_handler(store, parent)
        if self._is_beside and is_in_project:
            given["key"] = key + BESIDE_SUFFIX
        return self._with_region(parent, given) if self._region else given

    def _with_region(self, parent: WorknodeId, given: dict[str, Any]) -> dict[str, Any]:
        """Add the maker's region, unless the call or its own choice of a place names another."""
        tasks = self._context.node.tasks
        fields = given.get("set") or []
        if isinstance(tenant := given.get("tenant"), str):
            parent = tenants.find(self._context, parent, tenant) or parent
        other = tasks.region(parent)
        if other == self._region or any(name == "region" for name, _ in fields):
            return given
        if other and parent not in lineage(tasks.store, self._maker):
            return given
        return {**given, "set": [*fields, ["region", self._region]]}
