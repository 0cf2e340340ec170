"""Workers without a program: their files in a member's home, and their requests for tasks."""

import os
from itertools import count

from mesh.core.workers import job_session
from mesh.features.runs import own_workers, takers
from mesh.observe.processes import identity
from mesh.storage.loop_registry import LoopRegistration
from mesh.storage.worker_registry import Registration
from mesh.storage.worker_status import StatusWriter, WorkerStatus

_numbers = count(1)


class PlayedWorker:
    """A loop of this process, or with *is_command* a `mesh work`."""

    def __init__(self, member, *, is_command=False, **status):
        self.member = member
        process = identity(os.getpid())
        home = member.node.home.path
        if is_command:
            self.file = Registration(home, process)
            self.file.write()
            self.session = job_session(1, process, "")
        else:
            self.file = LoopRegistration(home, process, next(_numbers))
            self.file.create()
            self.session = status["session"] = f"loop-{self.file.number}"
        self._writer = StatusWriter(self.file.write_status, WorkerStatus(jobs=2))
        self.beat(**status)

    def beat(self, **changes):
        self._writer.write(self._writer.written._replace(**changes), 0)

    async def take(self, seconds=0):
        """Ask for a task; return its id, or None."""
        status = self._writer.written
        wanted = {"under": status.under, "skills": status.skills, "seconds": seconds}
        if isinstance(self.file, Registration):
            wanted["process"] = self.file.process.text()
            claim = await self.member.do("worker_claim", self.session, **wanted)
            return claim["task"] and claim["task"]["id"]
        identity = {"owner": self.file.process.text(), "loop": self.file.number}
        taken = await self.member.do("loop_take", self.session, **wanted, **identity)
        return next((task["id"] for task in taken["tasks"]), None)

    def fall_silent(self, seconds):
        """Make it as if the node had seen no sign of life for *seconds*."""
        own_workers.own_workers(self.member.node)
        seen = self.member.node.services.get(own_workers._Watch).seen[self.file]
        seen.alive_ms = self.member.node.now().mono_ms - round(1_000 * seconds)
        own_workers.own_workers(self.member.node)

    def freeze(self):
        self.fall_silent(own_workers.FROZEN_S)

    async def end(self):
        self.file.remove()
        await takers.announce_changes(self.member.node)
