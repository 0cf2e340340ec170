"""Linking a project to the repository in which its tasks are done."""

from __future__ import annotations

from capability.ops import NS_PLAIN
from mesh.core.writes import SetRegister
from mesh.features.landing.records import require_commit
from mesh.features.tasks.eligibility import REPOSITORY
from mesh.operations.args import LinkArgs
from mesh.operations.context import Context
from mesh.worknode.resolve import resolve
from mesh.worknode.view import WorknodeView


async def link(context: Context, args: LinkArgs) -> WorknodeView:
    project = resolve(context.node.replica, args["node"])
    repository = args["repository"] and require_commit(args["repository"])
    await context.submit([SetRegister(project, NS_PLAIN, REPOSITORY, repository or None)])
    return context.view(project)
