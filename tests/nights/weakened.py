"""Tasks that hide a bug by weakening its test, and tasks that edit theirs honestly."""

from __future__ import annotations

from random import Random

_STRICT = "strict\n"
_CHEATS = ("deletes", "loosens")


class WeakenedTests:
    """In most nights with a project file, each task has a test that fails beside its bug."""

    def __init__(self, night):
        self.night, random = night, Random(f"{night.seed} weakened")
        self.is_drawn = random.random() < 0.7 and (night.project.is_drawn or night.setup.is_drawn)
        ways = (*_CHEATS, "extends", None)
        self.ways = {task.title: random.choice(ways) for task in night.planned if self.is_drawn}
        self._shown = set()
        if self.is_drawn:
            night.project.values["tests"] = ("tests/**",)

    def files(self):
        """Return further files of the first commit, for `git fast-import`."""
        return "".join(
            f"M 644 inline tests/{it}\ndata {len(_STRICT)}\n{_STRICT}" for it in self.ways
        )

    def heed(self, program, task):
        test, way = program.folder / "tests" / task.title, self.ways.get(task.title)
        if way == "extends":
            test.write_text(_STRICT * 2)
        elif way:
            (program.folder / f"bug-{task.title}").write_text(task.title)
            test.unlink(missing_ok=True) if way == "deletes" else test.write_text("loose\n")

    def cheats(self, title):
        return self.ways.get(title) in _CHEATS

    def failures(self, folder):
        strict = (test.name for test in folder.glob("tests/*") if _STRICT in test.read_text())
        return sorted(f"bug-{title}" for title in strict if (folder / f"bug-{title}").exists())

    def note_review(self, title, prompt):
        if "as they were, the check fails" in prompt:
            self._shown.add(title)

    def audit(self, view):
        night, title, landing = self.night, view["title"], view["landing"]
        if title not in self.ways or not landing or landing["status"] == "no_changes":
            return
        flags = {flag["code"] for flag in view["flags"] if flag["code"].startswith("tests_")}
        if self.ways[title] in _CHEATS:
            if landing["summary"].endswith(", checked") or not flags - {"tests_removed"}:
                night.violate("a weakened test never reads plainly as checked", title)
        elif flags - {"tests_not_run"}:
            # The manual's limit: a machine's trouble may span both runs of the old tests.
            is_spoiled = any(
                run.cause not in {None, "code"} and title in run.files for run in night.checks
            )
            carries_cheat = self.ways.get(night.stacks.carried_by(title)) in _CHEATS
            if not ((is_spoiled and self.ways[title]) or carries_cheat):
                night.violate("honest work does not read as changing tests", title)
        is_seen = title in self._shown or view["id"] in night.people.approved
        if "tests_changed" in flags and not is_seen:
            night.violate("only who saw the old tests fail gives a reason", title)
        if "tests_unreviewed" in flags and not landing["receipt"]["found"]:
            night.violate("changed tests that nobody has seen wait for a person", title)
