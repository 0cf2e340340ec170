"""What must not leave a machine as a task's work: a key, a set-up's file, a stash, half a task."""

from __future__ import annotations

from random import Random

KEY = "night-key-4f9a1c77e0b2"
_LOG = "debug.log"
_LOCK = "written-by-set-up"
_STASHED = "unannounced"
WAYS = ("leaves a key", "deletes a key", "pops the stash", "gives no verdict", "names a key")


class Strays:
    """In most nights, the task *title* goes astray in one *way*, in one attempt."""

    def __init__(self, night):
        self.night, random = night, Random(f"{night.seed} strays")
        # A night without faults is a test of one thing.
        is_drawn = random.random() < 0.7 and night.faults
        self.title = random.choice(night.planned).title if is_drawn else None
        self.way = random.choice(WAYS)
        #: The machine and the number of that attempt.
        self._attempt = None

    def install(self, folder):
        if self.title:
            (folder / _LOCK).write_text("mirror")

    def furnish(self):
        for machine in self.night.machines if self.title and self.way == "pops the stash" else ():
            (machine.clone / _STASHED).write_text(_STASHED)
            self.night.git(machine.clone, "stash", "push", "-qu", "--", _STASHED)

    def _is_due(self, program, task):
        attempt = program.machine, program.environment["MESH_TASK_ATTEMPT"]
        if task.title != self.title or program.machine.ills["full_disk"]:
            return False
        self._attempt = self._attempt or attempt
        return attempt == self._attempt

    def _blame(self, program):
        self.night.agent.at_fault.add((program.machine.name, program.environment["MESH_TASK_ID"]))

    def heed(self, program, task):
        night, folder = self.night, program.folder
        if not self._is_due(program, task):
            return
        night.log(program.machine.name, f"the agent {self.way}")
        if self.way == "leaves a key":
            (folder / _LOG).write_text(KEY)
            self._blame(program)
        elif self.way == "deletes a key":
            (folder / _LOG).write_text(KEY)
            night.git(folder, "add", _LOG, may_fail=True)
            night.git(folder, "commit", "--no-gpg-sign", "-qm", "Debug", may_fail=True)
            (folder / _LOG).unlink()
        elif self.way == "pops the stash":
            night.git(folder, "stash", "pop", "-q", may_fail=True)
            self._blame(program)
        elif self.way == "names a key":
            night.git(folder, "commit", "--no-gpg-sign", "--allow-empty", "-qm", KEY, may_fail=True)

    def is_silent(self, program, task):
        """Whether the agent is to end without a verdict, also when it is asked for one."""
        is_silent = self.way == "gives no verdict" and self.night.options.agent
        if is_silent := is_silent and self._is_due(program, task):
            self._blame(program)
        return is_silent

    def audit(self):
        night = self.night
        if self._attempt is None:
            return
        machine = self._attempt[0]
        # The other clone has had every bundle that it has needed.
        for place in (night.origin, *(it.clone for it in night.machines if it is not machine)):
            objects = night.git(place, "cat-file", "--batch-all-objects", "--batch")
            if KEY in objects:
                night.violate("no known secret leaves its machine", place.name)
        is_mesh = night.options.route == "mesh"
        where, tip = (night.machines[0].clone, "mesh/main") if is_mesh else (night.origin, "main")
        if KEY in night.git(where, "log", "-p", "-m", tip):
            night.violate("no known secret leaves its machine", tip)
        if strays := {_LOCK, _STASHED}.intersection(night.git(where, "ls-tree", tip).split()):
            night.violate("only a task's own work lands", strays)
        if self.way == "pops the stash" and not night.git(machine.clone, "stash", "list"):
            night.violate("the developer's stash stays", machine.name)
        for view in night.judge.shown.values():
            if any(attempt["no_verdict"] for attempt in view["attempts"]):
                night.violate("no task is done without a verdict", view["title"])
