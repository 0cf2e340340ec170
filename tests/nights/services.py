"""Nights whose runs have a `start` command, which a task's bad file breaks like a migration."""

from __future__ import annotations

from functools import partial
from random import Random

from mesh.worker.services import _FAILED, PREFIX, REAPER, SCRIPT

_START = "database/start"


class Services:
    """Half of the nights that start from `mesh setup` have services."""

    def __init__(self, night):
        self.night = night
        self.is_drawn = night.seed % 2 == 1 and Random(f"{night.seed} services").random() < 0.5

    def configure(self, clone):
        if self.is_drawn:
            self.night.git(clone, "config", "mesh.start", _START)

    def script(self, program, name, usual):
        """Return the script of the program *name*, which would otherwise have the *usual* one."""
        if _START in program.environment.get(SCRIPT, ""):
            return partial(self._run, name, usual)
        if self.is_drawn and (name == "check" or "MESH_TASK_BRANCH" in program.environment):
            self.night.violate("each check and implementer gets its services", name)
        return usual

    async def _run(self, name, usual, program):
        bad = [path for path in program.folder.glob("bad-*") if "main" not in path.name]
        fails = bad and _FAILED in program.environment[SCRIPT]
        if fails and name not in {"check", "true"}:
            self.night.violate("an agent runs on work that breaks the services", bad[0].name)
        code = int(bool(bad)) if name == "true" else await usual(program)
        if fails:
            program.print(f"\n{_FAILED}")
        return code


def unwrapped(argv):
    """Return a command without the script that starts its services."""
    for prefix in (REAPER, PREFIX):
        if tuple(argv[: len(prefix)]) == prefix:
            argv = argv[len(prefix) :]
    return argv
