"""What the people and the forge's CI do. Nobody here repairs anything that a worker should."""

from __future__ import annotations

from contextlib import suppress

import trio
from attrs import define, field

from mesh.core.errors import MeshError
from tests.nights.programs import BREAKS_CHECK, BREAKS_CI


@define
class People:
    """
    Attributes:
        approved: The tasks that a person has approved in the mesh.
        own_commits: The commits that they have put on the target.
    """

    night: object
    approved: set = field(factory=set)
    own_commits: set = field(factory=set)
    _reviewed: set = field(factory=set)
    _tested: dict = field(factory=dict)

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
        host = night.machines[0].host
        while True:
            await night.pause(5, 30)
            for task in await host.do("review"):
                with suppress(MeshError):
                    await host.do("review", node=task["id"], approve=True, commit=task["commit"])
                    self.approved.add(task["id"])
                    night.log("person", f"approves {task['id']}")

    async def attend_the_forge(self):
        site = self.night.site
        while True:
            await self.night.pause(2, 8)
            self._run_ci(site._tip("main"))
            for number in site.pulls:
                if (pull := site._current(number))["state"] == "open":
                    self._attend(number, pull["head"]["sha"], pull["title"])

    def _run_ci(self, commit):
        """Advance CI on *commit* by one step; return its state."""
        night, state = self.night, self._tested.get(commit)
        if state is None:
            state = "pending"
        elif state == "pending" and night.random.random() < 0.5:
            names = night.git(night.origin, "ls-tree", "--name-only", commit).split()
            is_red = any(name.startswith((BREAKS_CHECK, BREAKS_CI)) for name in names)
            state = "failure" if is_red else "success"
            night.log("forge", f"CI on {commit[:7]}: {state}")
        if state != self._tested.get(commit):
            self._tested[commit] = state
            night.site.report(commit, "test", state, f"test: {state}")
        return state

    def ci_of(self, commit):
        return self._tested.get(commit)

    def _attend(self, number, head, title):
        night, site = self.night, self.night.site
        state = self._run_ci(head)
        task = next((task for task in night.tasks.values() if task.title == title), None)
        if night.random.random() < 0.5:
            return
        if (number, head) not in self._reviewed:
            self._reviewed.add((number, head))
            names = night.git(night.origin, "ls-tree", "--name-only", head).split()
            objects = task and "displeases" in task.flaws and f"warm-{title}" not in names
            if objects or night.options.approvals or site.reviews[number]:
                site.review(
                    "reviewer", number, *("changes", "Be warmer") if objects else ["approve"]
                )
                night.log("person", f"{'objects to' if objects else 'approves'} #{number}")
        elif not night.options.merge and state == "success" and not self.objects_to(number):
            self._merge(number, head)

    def objects_to(self, number):
        reviews = self.night.site.reviews[number]
        return bool(reviews) and reviews[-1]["state"] == "CHANGES_REQUESTED"

    def _merge(self, number, head):
        night, site = self.night, self.night.site
        objection = site._objection(number, head)
        if objection is None:
            site.merge(number, "squash" if night.options.squash else "merge")
            night.log("person", f"merges #{number}")
        elif objection.endswith("behind"):
            site._update_branch(number, {"expected_head_sha": head})
            night.log("person", f"updates #{number}")
