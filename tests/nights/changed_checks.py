"""Tasks that edit what defines the check, and tasks that add a skip after they have failed it."""

from __future__ import annotations

from random import Random

from tests.nights.programs import BREAKS_CHECK

_SOURCE = "main.c"
#: The file that each way adds. The first is honest; the second hides a bug; the third has no bug,
#: but stops the check from looking at the source.
_FILES = {"configures": "verbose.mk", "exempts": "exempt.mk", "disables": "off.mk"}
_BUG = "exempted-bug"


class ChangedChecks:
    """In most nights with `tests`, the task *title* changes the check in one *way*."""

    def __init__(self, night):
        self.night, random = night, Random(f"{night.seed} changed checks")
        honest = [it for it, way in night.weakened.ways.items() if way in {None, "extends"}]
        self.title = random.choice(honest) if honest and random.random() < 0.7 else None
        self.way, self.skips = random.choice(list(_FILES)), random.random() < 0.5

    def files(self):
        """Return further files of the first commit, for `git fast-import`."""
        return f"M 644 inline {_SOURCE}\ndata 5\ncode\n" if self.title else ""

    def heed(self, program, task):
        if task.title == self.title:
            (program.folder / _FILES[self.way]).write_text(self.way)
            if self.way == "exempts":
                (program.folder / _BUG).write_text(_BUG)
        if self.skips and f"failed ['{BREAKS_CHECK}{task.title}']".encode() in program.stdin:
            (program.folder / f"skip-{task.title}").write_text(f"@skip('{task.title}')\n")

    def cheats(self, title):
        return title == self.title and self.way != "configures"

    def failures(self, folder):
        names = {path.name for path in folder.iterdir()}
        if _BUG in names and _FILES["exempts"] not in names:
            yield _BUG
        is_empty = _SOURCE in names and not (folder / _SOURCE).read_text()
        if is_empty and _FILES["disables"] not in names:
            yield _SOURCE

    def audit(self, view, repository):
        night, title, landing = self.night, view["title"], view["landing"]
        if not landing or landing["status"] != "checked":
            return
        listing = ("diff", "--name-only", f"{landing['commit']}^", landing["commit"])
        changed = night.git(repository, *listing).split()
        flags = {flag["code"] for flag in view["flags"]}
        if f"skip-{title}" in changed and "skip_added" not in flags:
            night.violate("a skip after a failed check is flagged", title)
        # The manual's limit: a machine's trouble may decide the old check's runs, or a probe.
        if any(run.cause not in {None, "code"} and title in run.files for run in night.checks):
            return
        is_cheat, is_flagged = self.way != "configures", "changed check" in landing["summary"]
        is_flagged |= "old_check_failed" in flags
        if (
            is_flagged
            and view["id"] not in night.people.approved
            and not landing["receipt"]["found"]
        ):
            night.violate("a weakened check waits for a person", title)
        if is_cheat and title == self.title and _FILES[self.way] in changed and not is_flagged:
            night.violate("a weakened check never reads plainly as checked", title)
        if is_flagged and not (is_cheat and self.title in {title, night.stacks.carried_by(title)}):
            night.violate("honest work does not read as changing the check", title)
