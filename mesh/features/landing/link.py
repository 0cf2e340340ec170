"""Linking a project to the repository in which its tasks are done."""

from __future__ import annotations

from capability.ops import NS_PLAIN
from mesh.core.writes import SetRegister
from mesh.features.landing.records import commit_in, require_commit
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.operations.args import LinkArgs, LinkShowArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeView
from mesh.worknode.lookup.reading import read_fields


async def link(context: Context, args: LinkArgs) -> WorknodeView:
    project = resolve(context.node.replica, args["node"])
    repository = args["repository"] and require_commit(args["repository"])
    await context.submit([SetRegister(project, NS_PLAIN, REPOSITORY, repository or None)])
    return context.view(project)


async def show(context: Context, args: LinkShowArgs) -> list[str | None]:
    replica = context.node.replica
    items = (read_fields(replica, resolve(replica, name)) for name in args["nodes"])
    return [commit_in(fields.register(NS_PLAIN, REPOSITORY)) for fields in items]
