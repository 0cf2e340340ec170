"""The caller's rights and the features in use, so that the web UI shows only what applies."""

from __future__ import annotations

from typing import Final, TypedDict

from capability import permissions
from mesh.features.agents.authority import has_anywhere, permission_filter
from mesh.features.index.items import State
from mesh.features.index.service import current_index
from mesh.features.reporting.progress.queues import queues
from mesh.features.reporting.waiting.projects import linked_project
from mesh.operations.args import PageContextArgs, PageRightsArgs
from mesh.operations.context import Context
from mesh.worknode.syntax.text import id_bytes

#: The permissions that the page's controls need.
_PERMISSIONS: Final = {
    "COMMENT": permissions.COMMENT,
    "WRITE": permissions.WRITE,
    "CREATE": permissions.CREATE,
    "CLAIM": permissions.CLAIM,
    "APPROVE": permissions.APPROVE,
    "PLAN": permissions.PLAN,
    "ARCHIVE": permissions.ARCHIVE,
}
_PROJECTS: Final = f"SELECT id FROM item WHERE state = {State.OTHER} AND kind = 'project'"  # noqa: S608 - constants only


class PageRights(TypedDict):
    """The caller's permissions on the root, on at least one subtree, and on some items by id."""

    root: list[str]
    anywhere: list[str]
    items: dict[str, list[str]]


class PageContext(TypedDict):
    """`has_repositories` says whether a project is linked to one, or a merge queue exists."""

    has_repositories: bool


async def rights(context: Context, args: PageRightsArgs) -> PageRights:
    store = context.node.replica.store
    holds = {name: permission_filter(context, bit) for name, bit in _PERMISSIONS.items()}
    items = {text: id_bytes(text) for text in args["items"]}
    return {
        "root": [name for name, holds_on in holds.items() if holds_on(store.root)],
        "anywhere": [name for name, bit in _PERMISSIONS.items() if has_anywhere(context, bit)],
        "items": {
            text: [name for name, holds_on in holds.items() if holds_on(item)]
            for text, item in items.items()
            if item is not None and store.exists(item)
        },
    }


async def page_context(context: Context, _: PageContextArgs) -> PageContext:
    replica = context.node.replica
    index = await current_index(context.node)
    projects = (replica.store.root, *(project for (project,) in index.rows(_PROJECTS)))
    is_linked = any(linked_project(replica, project) for project in projects)
    return {"has_repositories": is_linked or bool(await queues(context, replica.store.root))}
