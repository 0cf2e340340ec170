"""What people do in the mesh and in git. Nobody here repairs anything that a worker should."""

from __future__ import annotations

from contextlib import suppress

import trio
from attrs import define, field

from mesh.core.errors import MeshError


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
