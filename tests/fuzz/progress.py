"""
Progress of the long fuzzing campaign: `.slow/fuzz.jsonl` has one row per run.

A target is done when its runs on the current code add up to the required time. The code is
identified by a hash of all project files that the target loads. So a campaign can be stopped and
resumed, and a change restarts only the targets that it affects.
"""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final, Self

from attrs import asdict, frozen

from tests.fuzz.campaign import RunStats, campaign
from tests.fuzz.target import MODULES, ROOT

PROGRESS_FILE: Final = ROOT / ".slow" / "fuzz.jsonl"
#: New inputs are stored here, not in the committed corpus.
FOUND: Final = PROGRESS_FILE.parent / "corpus"
#: CPU time per target. Set `FUZZ_SECONDS=60` for a shorter campaign.
SECONDS: Final = int(os.environ.get("FUZZ_SECONDS", "600"))
#: Wall time of one run: the most that an interruption loses, or that the last run overshoots.
RUN_S: Final = 120

_LOADED: Final = """
import sys
from tests.fuzz.target import find
list(find(sys.argv[1]).seeds())
for module in list(sys.modules.values()):
    print(getattr(module, "__file__", None) or "")
"""


@frozen
class Row:
    """The recorded statistics of one fuzzing run."""

    target: str
    code: str
    executions: int
    cpu_s: float
    edges: int
    features: int
    finding: str

    @classmethod
    def of(cls, tally: RunStats, code: str) -> Self:
        counted = (tally.executions, round(tally.cpu_s, 1), tally.edges, tally.features)
        return cls(tally.target, code, *counted, tally.finding)


def code_hash(name: str) -> str:
    """Return a hash of the project files that a fuzz target loads."""
    command = [sys.executable, "-c", _LOADED, name]
    output = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    inside = {Path(line) for line in output.stdout.splitlines() if line.startswith(f"{ROOT}/")}
    whole = hashlib.sha256()
    for path in sorted(path for path in inside if ".venv" not in path.parts):
        whole.update(str(path.relative_to(ROOT)).encode() + b"\0" + path.read_bytes())
    return whole.hexdigest()[:16]


def rows() -> list[Row]:
    """Return all recorded fuzzing runs."""
    lines = PROGRESS_FILE.read_text().splitlines() if PROGRESS_FILE.exists() else []
    return [Row(**json.loads(line)) for line in lines]


def total(name: str, code: str) -> RunStats:
    """Sum a target's runs on this version of the code that found no failure."""
    mine = [row for row in rows() if (row.target, row.code, row.finding) == (name, code, "")]
    return RunStats(
        target=name,
        executions=sum(row.executions for row in mine),
        cpu_s=sum(row.cpu_s for row in mine),
        edges=max((row.edges for row in mine), default=0),
        features=max((row.features for row in mine), default=0),
        finding="",
        words="",
    )


def fuzz(name: str) -> RunStats:
    """Fuzz a target until it has used its CPU time or a failure is found."""
    code = code_hash(name)
    while (done := total(name, code)).cpu_s < SECONDS:
        tally = campaign(name, FOUND / name, seconds=min(RUN_S, SECONDS))
        PROGRESS_FILE.parent.mkdir(exist_ok=True)
        with PROGRESS_FILE.open("a") as file:
            file.write(json.dumps(asdict(Row.of(tally, code))) + "\n")
        if tally.finding:
            return tally
    return done


def table() -> Iterator[str]:
    """Yield each fuzz target's progress on the current code."""
    for name in MODULES:
        yield total(name, code_hash(name)).line()
