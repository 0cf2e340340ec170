"""A task that a person regrets after it has landed, and what must hold of its revert."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import trio

from mesh.core.errors import MeshError
from tests.nights.faults import FAULTS

_REVERT = 'Revert "regret"'
_ASKED_S_MAX = 900
#: The first run writes both files, in a commit each. The run after the revert writes the third.
_WRONG, _ALSO_WRONG, _RIGHT = "wrong", "wrong-too", "right"


class Reverts:
    """
    Attributes:
        conflicts: The task `builder` edits a file of `regret`, so that an agent must help.
        is_dropped: The person cancels the task while or after asking for the revert.
        verb: The command that is given `--revert`.
        ids: By title.
        shown: What `mesh show` last said of each, if a forge's queue may need a person for it.
    """

    def __init__(self, night):
        self.night, self.random = night, Random(f"{night.seed} reverts")
        self.is_drawn = self.random.random() < 0.35
        self.conflicts = self.random.random() < 0.5 and night.options.agent is not None
        self.is_dropped = self.random.random() < 0.25
        self.verb = "cancel" if self.is_dropped and night.seed % 4 < 2 else "reopen"
        self.is_open, self.ids, self._asked = self.is_drawn, {}, trio.Event()
        self.shown = {}

    async def state(self):
        for title in ("regret", "builder") * self.is_drawn:
            after = list(self.ids.values())
            self.ids[title] = (await self.night.create(title, ["priority", "0"], after=after))["id"]
            self.night.log("night", f"{title}: {self.ids[title][:8]}, conflicts={self.conflicts}")
        if self.is_drawn and self.night.faults:
            self.night.faults_left += 1
            self.night.clock.nursery.start_soon(self._disturb)

    async def _disturb(self):
        """Repeat one of the night's faults as the revert begins, when most of them are over."""
        _, kind, duration_s = self.random.choice(self.night.faults)
        with trio.move_on_after(_ASKED_S_MAX):
            await self._asked.wait()
        await self.night._strike(0, kind, FAULTS[kind][0], duration_s)

    # -- the person -----------------------------------------------------------------------------

    async def attend(self):
        if not self.is_drawn:
            return
        night, host = self.night, self.random.choice(self.night.machines).host
        await self._ended(host, "builder")
        await self._ended(host, "regret")
        asked = await host.do(self.verb, node=self.ids["regret"], revert=True, reason="Wrong")
        self.ids[_REVERT] = asked["revert"]["id"]
        self._asked.set()
        night.log("person", f"runs {self.verb} --revert on regret: {asked['revert']['short']}")
        if [task["title"] for task in asked["dependants"]] != ["builder"]:
            night.violate("a revert names the tasks that built on it", asked["dependants"])
        if self.is_dropped and self.verb == "reopen":
            await host.do("cancel", node=self.ids["regret"])
        for title in reversed(self.ids):
            await self._ended(night.machines[0].host, title)
        self.is_open = False

    async def look(self, host):
        for task in list(self.ids.values()):
            with suppress(MeshError):
                self.shown[task] = await host.do("show", node=task)

    async def _ended(self, host, title):
        while True:
            await trio.sleep(5)
            with suppress(MeshError):
                view = await host.do("show", node=self.ids[title])
                if view["stage"] in {"done", "cancelled"}:
                    return
                is_returned = view["wait"] and view["wait"]["code"] == "revert_returned"
                if is_returned and self.night.options.agent is None:
                    await self._deliver_again(host, view["id"])

    async def _deliver_again(self, host, task):
        """No plain command takes a revert that the machine's trouble has had returned."""
        commit = (await host.do("diff", node=task))["commit"]
        await host.do("claim", node=task, session="@ben")
        await host.do("done", node=task, commit=commit, session="@ben")
        self.night.log("person", f"delivers {task} again")

    # -- the agent ------------------------------------------------------------------------------

    async def answer(self, program):
        """Do the work of one of these tasks and return the final message; otherwise None."""
        night, folder, title = self.night, program.folder, program.environment["MESH_TASK_TITLE"]
        if title == _REVERT:
            self._finish_revert(program)
        elif title == "builder":
            (folder / "built").write_text("work\n")
            if self.conflicts:
                (folder / _WRONG).write_text("built on\n")
        elif title == "regret" and _REVERT in self.ids:
            if (folder / _ALSO_WRONG).exists():
                night.violate("a reverted task starts without its old work", folder.name)
            (folder / _RIGHT).write_text("work\n")
        elif title == "regret":
            (folder / _WRONG).write_text("work\n")
            if not program.machine.ills["full_disk"]:
                night.git(folder, "add", _WRONG, may_fail=True)
                night.git(folder, "commit", "--no-gpg-sign", "-qm", "Begin", may_fail=True)
            (folder / _ALSO_WRONG).write_text("work\n")
            if night.options.protect:
                (folder / "ci").mkdir(exist_ok=True)
                (folder / "ci" / _WRONG).write_text("work\n")
        else:
            return None
        await trio.sleep(self.random.uniform(1, 10))
        return "DONE: wrote the file"

    def files_of(self, task):
        """Return files of which each merge of *task* has one; none if it is not one of these."""
        files = {"builder": {"built"}, "regret": {_WRONG, _RIGHT}, _REVERT: {"built"}}
        return next((files[title] for title, key in self.ids.items() if key == task), set())

    def _finish_revert(self, program):
        night = self.night
        if night.options.agent is None:
            night.violate("a plain command is never run for a revert", program.folder.name)
        if (program.folder / _ALSO_WRONG).exists():
            night.violate("an agent gets a revert that a lander has begun", program.folder.name)
        night.git(program.folder, "rm", "-qf", "--ignore-unmatch", _WRONG, may_fail=True)
        (program.folder / _WRONG).unlink(missing_ok=True)

    # -- the morning ----------------------------------------------------------------------------

    def audit(self, where, tip):
        if not self.is_drawn:
            return
        night, revert = self.night, self.ids[_REVERT]
        files = set(night.git(where, "ls-tree", "-r", "--name-only", tip).split())
        if files & {_WRONG, _ALSO_WRONG, f"ci/{_WRONG}"} or "built" not in files:
            night.violate("a revert takes back the whole change, and nothing else", sorted(files))
        if (_RIGHT in files) == self.is_dropped:
            night.violate("a reverted task lands again, unless it is cancelled", sorted(files))
        pushed = night.git(where, "rev-list", f"--grep=^Mesh-Task: {revert}", tip).split()
        merged = list(night.forge.merges.values()).count(_REVERT) if night.forge else 0
        if len(pushed) + merged != 1:
            night.violate("a revert lands once", f"{pushed} and {merged} pull requests")
        is_held = night.options.protect or night.options.has_gate
        if is_held and revert not in night.people.approved:
            night.violate("what needs a person's approval waits for it", _REVERT)
