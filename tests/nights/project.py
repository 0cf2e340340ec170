"""Bare workers that take their settings from a project file, and changes of that file."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from random import Random

from mesh.worker.git.clones.repository import Repository
from mesh.worker.project import acceptance
from mesh.worker.project.file import PATH, render
from mesh.worker.project.setting import Change, Kind
from mesh.worker.project.table import SETTINGS

#: The check after a change of the file. It behaves like the first.
_LATER = "later/check"
#: The options whose settings move into the file. The others stay on the command line.
_OPTIONS = {
    spelling: setting
    for setting in SETTINGS.values()
    if setting.flag and setting.change is not Change.NEVER
    for spelling in (setting.flag, f"--no-{setting.flag[2:]}")
}


class Project:
    """
    A third of the nights with an agent and a git server have a project file.

    Attributes:
        change: Who changes it, to another check and a sandbox: a `person`, a `task`, or nobody.
        passes: The trees that have passed, each with the command.
    """

    def __init__(self, night):
        random, options = Random(f"{night.seed} project"), night.options
        self.night, self.values, self.passes = night, {}, set()
        self.is_drawn = random.random() < 0.35 and bool(options.agent) and options.route != "mesh"
        self.change = random.choice(("person", "person", "task", None))
        self.at_s, self._editor = random.uniform(5, 90), random.choice(night.planned).title
        self._has_later_key = random.random() < 0.3

    def bare(self, arguments):
        """Return a command without what the file has, and note those values for the file."""
        if not self.is_drawn:
            return arguments
        words, kept = iter(arguments[1 + (arguments[0] == "land") :]), [arguments[0]]
        for word in words:
            if word == "--":
                break
            if word == "--agent":
                next(words)
            elif word == "--no-sandbox":
                continue
            elif (setting := _OPTIONS.get(word)) is None:
                kept.append(word)
            elif setting.kind is Kind.FLAG:
                self.values[setting.name] = word == setting.flag
            else:
                self.values[setting.name] = setting.from_git([next(words)])
        return kept

    def furnish(self):
        night, agent = self.night, self.night.options.agent
        if not self.is_drawn:
            return
        self.bare(night.options.work())
        self._push(render(self.values))
        for machine in () if night.setup.is_drawn else night.machines:
            night.git(machine.clone, "pull", "-q", "--ff-only")
            repository = Repository.open(machine.clone)
            night.git(machine.clone, "config", "mesh.sandbox", "false")
            acceptance.accept(repository, self.values)
            acceptance.record_agent(repository, agent, ["agent"] * (agent != "codex"))

    def _changed(self):
        protect = (*self.values.get("protect", ()), "unused/**")
        wider = {"sandbox": True, "sandbox.hosts": ("a.invalid",), "copy": (".env",)}
        text = render({**self.values, **wider, "check": _LATER, "protect": protect})
        return "novelty = 1\n" * self._has_later_key + text

    def _push(self, text):
        night = self.night
        header = f"commit refs/heads/main\ncommitter T <t@t> {night.clock.wall():.0f} +0000\n"
        file = f"M 644 inline {PATH}\ndata {len(text)}\n{text}"
        stream = f"{header}data 8\nProject\nfrom refs/heads/main^0\n{file}"
        night.git(night.origin, "fast-import", "--quiet", stdin=stream)
        night.people.own_commits.add(night.git(night.origin, "rev-parse", "main"))

    async def attend(self):
        if self.is_drawn and self.change == "person":
            await self.night.while_there_is_work(self.at_s)
            self._push(self._changed())
            self.night.log("person", "pushes a changed project file")

    # -- the programs ---------------------------------------------------------------------------

    def script(self, program, usual):
        """Return the script of a program that would otherwise have the *usual* one."""
        title = program.environment.get("MESH_TASK_TITLE", "")
        if not self.is_drawn:
            return usual
        if Path(program.argv[-1]).name == "check":
            return partial(self._check, usual)
        if self.is_edited_by(title) and program.folder.exists():
            (program.folder / PATH).write_text(self._changed())
        return usual

    async def _check(self, usual, program):
        night, command = self.night, program.argv[-1]
        if command == _LATER and self.change == "task" and not self._is_approved():
            night.violate("a task's change of the project file waits for a person", command)
        tree = night.git(program.folder, "rev-parse", "HEAD^{tree}")
        if (code := await usual(program)) == 0:
            self.passes.add((tree, command))
        return code

    def is_edited_by(self, title):
        return self.is_drawn and self.change == "task" and title == self._editor

    def _is_approved(self):
        return any(
            task.title == self._editor and key in self.night.people.approved
            for key, task in self.night.tasks.items()
        )

    # -- the morning ----------------------------------------------------------------------------

    async def audit(self):
        night = self.night
        if not self.is_drawn:
            return
        if self.change == "task" and self._has_changed("main") and not self._is_approved():
            night.violate("a task's change of the project file waits for a person", "it landed")
        if self.change == "person" and night.options.route == "push":
            self._audit_landings()
        for machine in night.machines:
            used = acceptance.Accepted.read(machine.clone / ".git").values
            if used.keys() != self.values.keys() | ({"protect"} & used.keys()):
                night.violate(
                    "a wider project file waits for acceptance", f"{machine.name}: {used}"
                )
            causes = (await machine.host.do("report"))["causes"]
            is_named = any((c["code"], c["by"]) == ("setup_needed", machine.name) for c in causes)
            if used["check"] == _LATER and not is_named:
                night.violate("the report names a machine that has yet to accept", machine.name)

    def _has_changed(self, commit):
        return _LATER in self.night.git(self.night.origin, "show", f"{commit}:{PATH}")

    def _audit_landings(self):
        night = self.night
        listed = night.git(night.origin, "log", "--first-parent", "--format=%H %T", "main")
        for commit, tree in map(str.split, listed.split("\n")[:-1]):
            if commit not in night.people.own_commits:
                command = _LATER if self._has_changed(f"{commit}^") else "check"
                if (tree, command) not in self.passes:
                    night.violate("a landing has passed the check of the file below it", commit)
