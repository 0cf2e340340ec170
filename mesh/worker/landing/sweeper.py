"""Deleting the branches of landed tasks: a clone's own, and those left on the server."""

from __future__ import annotations

import math
import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from attrs import define, field

from mesh.core.backoff import Backoff
from mesh.core.branches import ID_CHARACTERS, is_saved_branch
from mesh.core.errors import MeshError
from mesh.operations.arguments import ITEMS_MAX
from mesh.worker.git.attempts.checkout import WORKED
from mesh.worker.git.branches import leftovers
from mesh.worker.git.branches.trailers import rewritten_deliveries
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.server import UNDELETED, ServerRemote
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.left_out import report_commits, task_branches
from mesh.worker.protocols import Client

#: The pause between two sweeps of all branches. It doubles up to the limit.
PAUSE_S: Final = 15.0
PAUSE_S_MAX: Final = 3_600.0
_BRANCHES: Final = "refs/heads/mesh/"


@define
class BranchSweeper:
    """
    Sweeps when a delivery has left the queue, and ever less often while the queue stands still.

    A sweep can fail, and a task can pass through the queue between two looks at it. It starts the
    same few git processes however many branches have to stay.
    """

    _backoff: Backoff = field(factory=Backoff)
    _swept_s: float = -math.inf
    _landed: object = None
    #: The commits of the server's branches at the last sweep.
    _looked_at: frozenset[str] = frozenset()
    #: This clone's branches that the last sweep has found on the server. `_named` has those of
    #: which the user has been told.
    _published: frozenset[str] = frozenset()
    _named: frozenset[str] = frozenset()

    def step(self, client: Client, lander: Lander) -> None:
        repository = lander.repository
        merged = lander.route.merged_elsewhere
        now_s = client.clock.now()
        moves = lander.watch.moves
        left = {task[:ID_CHARACTERS] for task in lander.watch.take_departures()}
        is_due = merged != self._landed or (
            now_s >= self._swept_s + PAUSE_S and self._backoff.is_due(now_s, moves)
        )
        if not (is_due or left):
            return
        if is_due:
            self._swept_s = now_s
            self._landed = merged
            self._backoff.pause(now_s, PAUSE_S, PAUSE_S_MAX, moves)
        found = repository.references(f"{WORKED}/", _BRANCHES, f"{UNDELETED}/")
        branches = _worked_branches(found)
        if is_due and isinstance(lander.remote, ServerRemote):
            with suppress(MeshError):
                lander.remote.finish_deletions(found)
                _delete_late_checkpoints(client, lander.remote, lander.target.selection)
                self._report_late_commits(client, lander.remote, lander.target.selection)
                self._name_kept_branches(client, lander.remote, found)
        if not is_due:
            branches = {name: it for name, it in branches.items() if _task_of(name) in left}
            # After a landing by this lander, the clone has all that it needs.
            with suppress(MeshError):
                branches = branches and _sweep(lander, lander.remote.known_tip(), branches)
        if branches:
            with suppress(MeshError):
                _sweep(lander, lander.remote.fetch(client), branches)

    def _name_kept_branches(
        self, client: Client, server: ServerRemote, found: Mapping[str, str]
    ) -> None:
        """
        Tell the user of this clone's branches that stay on the server although their tasks ended.

        They have work that has not landed: that of a duplicate, or of a task that may be reopened.
        """
        folder = server.link.tracking("")
        names = (it.removeprefix(folder) for it in server.repository.references(f"{folder}mesh/"))
        published = frozenset(it for it in names if f"{WORKED}/{_task_of(it)}" in found)
        # Name only branches that the last sweep has found too, since a new one may yet be deleted
        # with its landing.
        lasting = sorted((published & self._published) - self._named)[:ITEMS_MAX]
        self._published = published
        self._named &= published
        asked = {"repository": server.repository.identity(), "named": list(map(_task_of, lasting))}
        for task in client.call("pull_request_tasks", asked) if lasting else ():
            kept = [name for name in lasting if _task_of(name) == task["id"][:ID_CHARACTERS]]
            if kept and task["stage"] in {"done", "cancelled"} and not task["pull_request"]:
                self._named = self._named.union(kept)
                client.echo(
                    f"{task['short']} is {task['stage']}, and its work that has not landed stays "
                    f"on the server; to delete it: "
                    f"{shlex.join(['git', 'push', server.via, '--delete', *kept])}"
                )

    def _report_late_commits(
        self, client: Client, server: ServerRemote, selection: Mapping[str, Any]
    ) -> None:
        """Flag the landed tasks to whose branches someone has pushed since."""
        branches = task_branches(server)
        moved = [_task_of(n) for n, it in branches.items() if it not in self._looked_at]
        asked = {"repository": selection.get("repository"), "named": moved[:ITEMS_MAX]}
        for task in client.call("pull_request_tasks", asked) if moved else ():
            landing = task.get("landing")
            if landing and landing["merged"] and task["id"][:ID_CHARACTERS] in moved:
                own = task["pull_request"] and task["pull_request"]["delivered"]
                report_commits(
                    client, server, task["id"], [landing["merged"], *filter(None, [own])]
                )
        self._looked_at = frozenset(branches.values())


def _delete_late_checkpoints(
    client: Client, server: ServerRemote, selection: Mapping[str, Any]
) -> None:
    """Delete the checkpoints of attempts that went on, across a partition, after the landing."""
    tasks = {name: name.removeprefix("mesh/")[:ID_CHARACTERS] for name in server.checkpoints()}
    if not tasks:
        return
    asked = {"repository": selection.get("repository"), "named": list(tasks.values())[:ITEMS_MAX]}
    found = client.call("pull_request_tasks", asked)
    landed = {task["id"][:ID_CHARACTERS] for task in found if task.get("landing")}
    if not landed.isdisjoint(tasks.values()):
        server.fetch(client)
        left = server.checkpoints().items()
        server.link.pusher.delete({name: it for name, it in left if tasks.get(name) in landed})


def _task_of(reference: str) -> str:
    return reference.removeprefix("refs/heads/").removeprefix("mesh/")[:ID_CHARACTERS]


def _worked_branches(found: dict[str, str]) -> dict[str, str]:
    return {
        name: commit
        for name, commit in found.items()
        if name.startswith(_BRANCHES) and f"{WORKED}/{_task_of(name)}" in found
    }


def _sweep(lander: Lander, tip: str, branches: dict[str, str]) -> dict[str, str]:
    """Delete those of *branches* that have landed, and return the others."""
    repository = lander.repository
    landed = {tip, *rewritten_deliveries(repository, tip), *lander.route.merged_elsewhere}
    commits = "\n".join([*branches.values(), *(f"^{commit}" for commit in landed), ""])
    unlanded = set(repository.git("rev-list", "--ignore-missing", "--stdin", stdin=commits).split())
    # A saved branch may never land, so it does not keep its task among those that are swept.
    awaited = {name for name in branches if not is_saved_branch(name)}
    for name, commit in branches.items():
        if commit not in unlanded:
            with suppress(MeshError), repository.lock(task := _task_of(name), wait=False):
                # An attempt may have added to it before the lock was taken.
                if repository.resolve(name) == commit:
                    if isinstance(lander.remote, ServerRemote):
                        # A duplicate run may have pushed it again, after the landing deleted it.
                        lander.remote.delete_later(name.removeprefix("refs/heads/"), commit)
                    _delete(repository, name)
                    awaited.discard(name)
                    if task not in map(_task_of, awaited):
                        repository.git("update-ref", "-d", f"{WORKED}/{task}")
    return {name: commit for name, commit in branches.items() if commit in unlanded}


def _delete(repository: Repository, reference: str) -> None:
    leftovers.repair_task(repository, _task_of(reference))
    with repository.lock("worktrees"):
        # `git branch` refuses a branch that is checked out.
        repository.git("branch", "-D", reference.removeprefix("refs/heads/"))
