"""Set-ups that leave generated files or a database behind, and a fresh clone as their judge."""

from __future__ import annotations

import tempfile
from pathlib import Path
from random import Random

from tests.nights.programs import BREAKS_CHECK, failures

_MODULES = "node_modules/generated.cache"
_DATABASE = "database.cache"


class Generated:
    """
    In most nights with a set-up, the check sees some tasks' bad files only through its results.

    Attributes:
        kind: `modules` for a generator that deletes nothing, `database` for a migration that is
            applied only once.
        titles: The tasks whose first attempt breaks those results.
    """

    def __init__(self, night):
        self.night, random = night, Random(f"{night.seed} generated")
        self.kind = random.choice(("modules", "database"))
        is_drawn = night.options.setup and random.random() < 0.8
        self.titles = [task.title for task in random.sample(night.planned, 2 * is_drawn)]

    def install(self, folder):
        (folder / "installed.cache").touch()
        sound = [it for it in self.titles if not (folder / f"{BREAKS_CHECK}{it}").exists()]
        if self.kind == "modules":
            for title in sound:
                (folder / _MODULES / title).mkdir(parents=True, exist_ok=True)
        elif self.titles and not (folder / _DATABASE).exists():
            (folder / _DATABASE).write_text(" ".join(sound))

    def bad_files(self, folder):
        """Return the bad files that a check in *folder* notices."""
        made = [path.name for path in folder.glob(f"{_MODULES}/*")]
        if (folder / _DATABASE).exists():
            made += (folder / _DATABASE).read_text().split()
        bad = sorted(path.name for path in folder.glob(f"{BREAKS_CHECK}*"))
        return [name for name in bad if name.removeprefix(BREAKS_CHECK) not in made]

    def audit(self, view, repository):
        night, landing = self.night, view["landing"]
        if not landing or landing["status"] != "checked":
            return
        with tempfile.TemporaryDirectory() as name:
            night.git(repository, "clone", "-q", "--shared", "--no-checkout", ".", name)
            night.git(fresh := Path(name), "checkout", "-q", landing["commit"])
            self.install(fresh)
            if broken := failures(night, fresh):
                night.violate("what reads as checked passes in a fresh clone", broken)
