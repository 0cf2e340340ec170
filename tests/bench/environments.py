"""
The time of a task's set-ups and check, beside one cold run of each.

Run `python -m tests.bench.environments` in a clone that is set up, with this repository on
PYTHONPATH. A task has three worktrees, for its agent, its check and its reviewer; it adds one file
and no dependency. Cold means a new worktree, with the package caches full. Each figure is the
fastest of its rounds, which take turns, and includes making and removing the worktrees.
"""

from __future__ import annotations

import tempfile
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

from cli.commands.clone_setup.checking import check_worktree, confined, git_settings
from mesh.storage.home import Home
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.environments import Environment, Use
from mesh.worker.git.worktrees.preparation import prepare, throwaway
from mesh.worker.landing.lander import Lander
from mesh.worker.project.clone import CloneSettings

ROUNDS = 3


def _seconds(lander: Lander, *steps: tuple[Use, str]) -> float:
    began_s = time.perf_counter()
    for use, commit in steps:
        if use is Use.CHECK:
            with check_worktree(lander, commit) as merger:
                assert not merger.run_check(commit).has_failed
        else:
            with throwaway(lander.repository, commit) as worktree:
                assert prepare(worktree, lander.shell, lander.setup, use) is None
    return time.perf_counter() - began_s


def _round(lander: Lander, tip: str) -> tuple[float, float, float]:
    with throwaway(lander.repository, tip) as worktree:
        (worktree.folder / "NOTE").write_text(str(time.time()))
        worktree.git("add", "NOTE")
        work = worktree.git("commit-tree", worktree.git("write-tree"), "-p", tip, "-m", "Work")
    task = ((Use.TASK, tip), (Use.CHECK, work), (Use.READER, work))
    with patch.object(Environment, "is_possible", False):
        cold_s, others_s = _seconds(lander, task[1]), _seconds(lander, task[0], task[2])
    return cold_s, cold_s + others_s, _seconds(lander, *task)


def main() -> None:
    repository, settings = Repository.open(Path.cwd()), CloneSettings.read(Path.cwd())
    git = git_settings(settings)
    with (
        tempfile.TemporaryDirectory() as home,
        confined(Home(Path(home)), repository, settings),
        closing(git.shell()) as shell,
    ):
        lander = git.lander(repository, shell)
        tip = str(lander.remote.known_tip())
        with check_worktree(lander, tip) as merger:
            merger.prepare(tip)
        rounds = [_round(lander, tip) for _ in range(ROUNDS)]
    cold_s, without_s, kept_s = map(min, zip(*rounds, strict=True))
    print(f"cold {cold_s:.1f} s; a task {without_s:.1f} s, with kept environments {kept_s:.1f} s")


if __name__ == "__main__":
    main()
