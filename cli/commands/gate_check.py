"""`mesh gate check`: run a task's gates here, or on its delivered commit."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from cli.client.session import find_session
from cli.commands.work import connect
from cli.output.policy import gate_findings
from cli.worker.sandbox_options import SandboxOptions
from mesh.core.errors import MeshError, Precondition, Unavailable, UsageError
from mesh.operations.arguments import ITEMS_MAX
from mesh.worker.gates import run_gates
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.transports import fetch_delivery
from mesh.worker.plain import LATER

if TYPE_CHECKING:
    from cli.app import App
    from mesh.operations.spec import Operation

#: The variable in which `mesh work` passes the claimed task.
_TASK: Final = "MESH_TASK_ID"


def run(app: App, _: Operation, args: dict[str, Any]) -> int:
    """
    Run a task's gates, print the failures, and return an exit code.

    If the task is a request to verify another agent's work, the verdict is also recorded.
    """
    try:
        return _check(app, args)
    except Unavailable as error:
        if _TASK not in os.environ:
            raise
        # `mesh work` offers the check again later: the commit may still be in transit.
        app.warn(error)
        return LATER


def _check(app: App, args: dict[str, Any]) -> int:
    node = args.get("node") or os.environ.get(_TASK)
    if not node:
        raise UsageError("no task was specified", hint="name the task: mesh gate check TASK")
    if not app.session:
        app.session = find_session()[0]
    info = app.call("gate_check", {"node": node})
    commit = info["commit"] if info["is_check"] else None
    if commit is not None:
        _fetch(app, info["id"], commit)
    files, bases = ([], []) if args.get("all") else (info["files"], info.get("bases", []))
    with SandboxOptions.of_gates().enforce(app.home):
        found = run_gates(Path.cwd(), commit, info["gates"], files, bases)
    status = None
    if info["is_check"]:
        verdict = {"node": node, "findings": found[:ITEMS_MAX], "commit": commit}
        status = app.call("gate_verdict", verdict, is_write=True)["status"]
    data = {key: info[key] for key in ("id", "title", "is_check")}
    data |= {"commit": commit, "findings": found, "status": status}
    # A validator has succeeded whatever it found.
    code = Precondition.exit_code if found and not info["is_check"] else 0
    app.done(data, gate_findings(info["title"], found), code=code)
    return code


def _fetch(app: App, task: str, commit: str) -> None:
    """Fetch the git commit that another machine submitted for *task*, unless this clone has it."""
    try:
        repository = Repository.open(Path.cwd())
        if not repository.has(commit):
            fetch_delivery(repository, connect(app, "validator"), task, commit)
    except MeshError as error:
        app.warn(error)
