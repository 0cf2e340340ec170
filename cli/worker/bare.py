"""A bare `mesh work`, which names no command and no agent: the whole team, as the clone has it."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from attrs import evolve

from cli.worker.setting_options import clone_settings
from mesh.core.errors import Conflict, Denied, MeshError
from mesh.runs.breaker import Breaker
from mesh.worker.connection import Connection
from mesh.worker.git.remotes import preflight
from mesh.worker.git.remotes.bundles import BundleRemote
from mesh.worker.landing.job import LandingJob
from mesh.worker.landing.role import RoleHolder
from mesh.worker.protocols import Workspace
from mesh.worker.runner import Worker


def take_clone_defaults(options: dict[str, Any], *, checks: bool) -> tuple[str, ...]:
    """Put the clone's agent and target into *options*; return the words that follow `--`."""
    settings = clone_settings()
    options["agent"] = settings.text("agent")
    if options["target"] is None and not (checks or options["worktree"]):
        options["target"] = settings.text("target")
    return settings.agent_words if options["agent"] else ()


def complete_team(worker: Worker, reviews: Workspace) -> None:
    """Have *worker* review too, in the workspace *reviews*, and land wherever it can."""
    _add_reviewer(worker, reviews)
    if worker.landing is not None:
        _take_free_role(worker.landing, worker.connection)


def _add_reviewer(worker: Worker, reviews: Workspace) -> None:
    shared = {k: v for k, v in worker.task_filter.items() if k not in {"stack", "repairs"}}
    # Without APPROVE, the node warns at every look at the backlog.
    connection = evolve(worker.connection, note=lru_cache(maxsize=1)(worker.connection.note))
    connection.call("backlog", {**shared, "checks": True})
    worker.reviewer = Worker(
        evolve(worker.toolkit, workspace=reviews),
        connection,
        {**shared, "checks": True},
        worker.until_empty,
        Breaker(worker.breaker.pause_s_max),
    )


def _take_free_role(landing: LandingJob, connection: Connection) -> None:
    """With `--via mesh`, make this machine the lander, unless another is or it lacks the right."""
    remote = landing.lander.remote
    if not isinstance(remote, BundleRemote):
        return
    role = remote.role(connection)
    if role["holder"] and not role["is_mine"]:
        return
    preflight.check_lander(remote, connection, connection.note)
    try:
        remote.assume_role(connection, take_over=False)
    except MeshError as error:
        if error.code not in {Conflict.code, Denied.code}:
            raise
        connection.note(f"this machine lands nothing: {error.message}")
    else:
        connection.note("with --via mesh, every member of the mesh can read this repository")
        landing.role = RoleHolder(remote)
