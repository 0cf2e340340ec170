"""The caller's rights and the features in use, so that the web UI shows only what applies."""

from __future__ import annotations

from typing import Final, TypedDict

from capability import permissions
from mesh.core.errors import NotFound, UsageError
from mesh.features.agents.authority import has_anywhere, permission_filter
from mesh.features.index.items import State
from mesh.features.index.service import current_index
from mesh.features.reporting.actions import ACTIONS, Verdict, verdict_on
from mesh.features.reporting.progress.queues import queues
from mesh.features.reporting.waiting.projects import linked_project
from mesh.operations.args import PageContextArgs, PageRightsArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices

#: Controls that stand for several actions or items, so that none can be tried yet. They are offered
#: to a caller with one of these permissions, on the named item or else anywhere.
_MENUS: Final = {
    "move": (permissions.WRITE, permissions.CLAIM),
    "change": (permissions.WRITE,),
    "add": (permissions.CREATE,),
}
_PROJECTS: Final = f"SELECT id FROM item WHERE state = {State.OTHER} AND kind = 'project'"  # noqa: S608 - constants only


class PageRight(TypedDict):
    """Whether the caller may take an action; `reason` says why not, unless it would do nothing."""

    is_allowed: bool
    reason: str | None


class PageContext(TypedDict):
    """`has_repositories` says whether a project is linked to one, or a merge queue exists."""

    has_repositories: bool


async def rights(context: Context, args: PageRightsArgs) -> list[PageRight]:
    slices = query_slices(context.node)
    found: list[PageRight] = []
    for text in args["actions"]:
        is_allowed, refusal = await _verdict(context, *text.split(" ", 2))
        reason = (
            None if refusal is None else ": ".join(filter(None, (refusal.message, refusal.hint)))
        )
        found.append({"is_allowed": is_allowed, "reason": reason})
        await slices.next()
    return found


async def _verdict(context: Context, action: str, name: str = "", part: str = "") -> Verdict:
    if action not in ACTIONS and action not in _MENUS:
        hint = f"use one of {', '.join(ACTIONS)}"
        raise UsageError(f"there is no action {action!r:.60}", hint=hint)
    try:
        item = context.subtree(name)
    except NotFound as error:
        return Verdict(is_allowed=False, refusal=error)
    if action in ACTIONS:
        return await verdict_on(context, action, item, part or None)
    if name:
        return Verdict(any(permission_filter(context, it)(item) for it in _MENUS[action]))
    return Verdict(any(has_anywhere(context, it) for it in _MENUS[action]))


async def page_context(context: Context, _: PageContextArgs) -> PageContext:
    replica = context.node.replica
    index = await current_index(context.node)
    projects = (replica.store.root, *(project for (project,) in index.rows(_PROJECTS)))
    is_linked = any(linked_project(replica, project) for project in projects)
    return {"has_repositories": is_linked or bool(await queues(context, replica.store.root))}
