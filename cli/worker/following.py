"""Having `mesh work` and `mesh land` follow the project file."""

from __future__ import annotations

from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import click
from attrs import evolve

from cli.worker.agent_options import stall_seconds
from cli.worker.setting_options import clone_settings
from mesh.core.errors import MeshError
from mesh.worker.connection import Connection
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.remote import DEFAULT_REMOTE
from mesh.worker.git.remotes.transports import open_remote
from mesh.worker.landing.job import LandingJob
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.follower import Follower
from mesh.worker.project.reconfiguration import follow_in_lander, follow_in_workspace
from mesh.worker.protocols import Workspace
from mesh.worker.runner import Worker
from mesh.worker.shell import Shell


def follow_as_lander(connection: Connection, job: LandingJob) -> None:
    """In a clone that is set up, follow the project file until the command ends."""
    if (follower := _follower(connection, job)) is not None:
        _start(follower, connection)


def follow_as_worker(worker: Worker, tasks: Workspace, agent: str | None) -> None:
    """Like `follow_as_lander`. *tasks* is the workspace of ordinary tasks."""
    follower = _follower(worker.connection, worker.landing)
    if follower is None:
        return
    if isinstance(tasks, GitWorkspace):
        follow_in_workspace(follower, tasks)
    follower.listeners.append(partial(_update_worker, worker, tasks, agent))
    _start(follower, worker.connection)


def _follower(connection: Connection, job: LandingJob | None) -> Follower | None:
    settings = clone_settings()
    untyped = evolve(settings, typed={})
    if settings.project is None:
        return None
    # Not the branch on which this command lands, to which other people may be able to push.
    target = str(settings.project.get("target") or untyped.text("target") or "")
    if not target:
        return None
    if job is not None and job.lander.remote.branch == target:
        remote = job.lander.remote
    else:
        try:
            repository = Repository.open(Path.cwd(), connection.clock)
            remote = open_remote(repository, untyped.text("via") or DEFAULT_REMOTE, target, Shell())
        except MeshError as error:
            connection.note(
                f"this process will not notice changes of the project file: {error.message}"
            )
            return None
    follower = Follower(remote, settings, connection.home.path, connection.note)
    if job is not None:
        follow_in_lander(follower, job)
    return follower


def _start(follower: Follower, connection: Connection) -> None:
    context = click.get_current_context()
    ended = connection.clock.event()
    context.with_resource(closing(follower))
    context.call_on_close(ended.set)
    follower.catch_up(connection)
    connection.clock.start(partial(follower.keep_following, connection, ended))


def _update_worker(
    worker: Worker, tasks: Workspace, agent: str | None, settings: CloneSettings
) -> None:
    for one in filter(None, (worker, worker.reviewer)):
        driver: Any = one.toolkit.driver
        stall_s = stall_seconds(settings.text("stall"), agent)
        one.toolkit = evolve(one.toolkit, driver=evolve(driver, stall_s=stall_s))
    if (stack := tasks.task_filter.get("stack")) != worker.task_filter.get("stack"):
        worker.task_filter = {**worker.task_filter, "stack": stack}
        worker.cancel_claim_waits()
