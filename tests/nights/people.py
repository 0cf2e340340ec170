"""What people do in the mesh and in git. Nobody here repairs anything that a worker should."""

from __future__ import annotations

from contextlib import suppress

import trio
from attrs import define, field

from mesh.core.errors import MeshError

#: By the manual: the default retries of a task, and the plans after which a person judges a goal.
_RETRIES = _ROUNDS = 3


@define
class People:
    """
    Attributes:
        approved: The tasks that a person has approved in the mesh.
        accepted: The goals that a person has accepted as met.
        own_commits: The commits that they have put on the target.
    """

    night: object
    approved: set = field(factory=set)
    accepted: set = field(factory=set)
    own_commits: set = field(factory=set)

    async def commit(self, name, text):
        """Write a file on the server's target, or without *text* delete it."""
        night, origin = self.night, self.night.origin
        await trio.lowlevel.checkpoint()
        rows = night.git(origin, "ls-tree", "main").split("\n")
        rows = [row for row in rows if not row.endswith(f"\t{name}")]
        if text is not None:
            blob = night.git(origin, "hash-object", "-w", "--stdin", stdin=text)
            rows.append(f"100644 blob {blob}\t{name}")
        tree = night.git(origin, "mktree", stdin="\n".join(rows) + "\n")
        commit = night.git(origin, "commit-tree", tree, "-p", "main", "-m", f"Change {name}")
        night.git(origin, "update-ref", "refs/heads/main", commit)
        self.own_commits.add(commit)
        night.log("person", f"{'pushes' if text else 'deletes'} {name}")

    async def review_in_the_mesh(self):
        night = self.night
        while True:
            await night.pause(5, 30)
            host = night.random.choice(night.machines[: 1 + night.setup.is_drawn]).host
            for task in await host.do("review"):
                if "person" in task["awaits"]:
                    await self._approve(host, task)
            for task in await host.do("list", where="stage=failed") if night.setup.is_drawn else ():
                await self._requeue(host, task)

    async def _approve(self, host, task):
        night = self.night
        if not self._is_expected(task):
            night.violate("only what needs a person comes to one for review", task)
        with suppress(MeshError):
            await host.do("review", node=task["id"], approve=True, commit=task["commit"])
            (self.accepted if task["about"] == "goal" else self.approved).add(task["id"])
            night.refusals.note_approval(host, task["id"])
            night.log("person", f"on {host.name}, approves {task['id']} ({task['about']})")

    def _is_expected(self, task):
        night, options = self.night, self.night.options
        if task["about"] == "goal":
            return night.goal.plans > _ROUNDS
        if task["about"] != "delivery":
            return task["about"] == "breakdown" or task["title"].startswith("asks")
        planned = night.tasks.get(task["id"])
        is_protected = planned.is_protected if planned else options.protect
        is_held = is_protected or night.project.is_edited_by(task["title"])
        is_held = is_held or (bool(task["held"]) and self._may_weaken_check(task["title"]))
        # Nobody has delivered a task that was completed without its gates.
        return task["by"] is not None and (options.has_gate or is_held)

    def _may_weaken_check(self, title):
        night = self.night
        titles = {title, night.stacks.carried_by(title)}
        edits = [
            it for it in titles if night.weakened.ways.get(it) or it == night.changed_checks.title
        ]
        # The manual's limit: a machine's trouble may decide the runs of the old tests and check.
        is_spoiled = any(run.cause not in {None, "code"} for run in night.checks)
        cheats = night.weakened.cheats, night.changed_checks.cheats
        return any(is_spoiled or any(does(it) for does in cheats) for it in edits)

    async def _requeue(self, host, task):
        """The default retries can run out, though each attempt that was used has been judged."""
        night, view = self.night, await host.do("show", node=task["id"])
        if view["stage"] != "failed" or task["title"] == "hopeless":
            return
        if len(view["attempts"]) <= _RETRIES:
            night.violate("a task fails only after its retries", view["attempts"])
        with suppress(MeshError):
            await host.do("redrive", node=task["id"])
            night.log("person", f"on {host.name}, requeues {task['id']}")
