"""Plays a scenario to its end, in this process or in one of its own."""

from __future__ import annotations

import gc
import os
import signal
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

from attrs import frozen

from tests.acceptance.machine import REPOSITORY
from tests.judging.checkers import violations
from tests.judging.history import History
from tests.judging.ledger import FILE_NAME, Ledger, Line, read_ledger
from tests.search.ending import read_back, settle
from tests.search.scenarios import Scenario
from tests.search.world import open_world

#: In real time.
PLAY_S_MAX = 400


@frozen
class Outcome:
    lines: list[Line]

    @property
    def history(self) -> History:
        return History(self.lines)

    @property
    def violations(self) -> list[tuple[str, str]]:
        """The checker and the text of each. A scenario that broke off has the checker `crash`."""
        history = self.history
        if not history["finished"]:
            return [("crash", "".join(it["trace"] for it in history["harness_error"]) or "no end")]
        return violations(history)


def play(scenario: Scenario) -> Outcome:
    with tempfile.TemporaryDirectory() as folder:
        _play_into(scenario, Path(folder))
        return Outcome(read_ledger(Path(folder)))


def play_in_child(scenario: Scenario) -> Outcome:
    """A killed program leaves threads behind, and a fault of the mesh may hang a scenario."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / FILE_NAME).touch()
        if child := os.fork():
            os.waitpid(child, 0)
            return Outcome(read_ledger(folder))
        try:
            signal.alarm(PLAY_S_MAX)
            gc.disable()
            _play_into(scenario, folder)
        except BaseException:  # noqa: BLE001 - the parent reports it
            Ledger(folder).note("harness_error", trace=traceback.format_exc())
        finally:
            os._exit(0)


def search(first: int, last: int, *options: str) -> None:
    """Assert that the command `run` finds no violation in these seeds."""
    command = (sys.executable, "-m", "tests.search", "run", str(first), str(last), *options)
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    only = [option for option in options if option.startswith("--only")]
    advice = " ".join(["See: python -m tests.search show SEED", *only])
    assert done.returncode == 0, f"{done.stdout}{done.stderr}\n{advice}"


def _play_into(scenario: Scenario, folder: Path) -> None:
    with open_world(scenario, folder) as world:
        world.play()
        settle(world)
        read_back(world)
