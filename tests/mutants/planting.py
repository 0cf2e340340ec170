"""Seeding one bug into a copy of the code, and running tests there."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple
from xml.etree import ElementTree as ET

from tests.mutants.breaks import Break
from tests.mutants.stage import COPIED, ROOT

#: The time limit for the tests of one seeded bug.
_RUN_S_MAX: Final = 900


class Failure(NamedTuple):
    """A failed test: its name without parameters, and the exception with its members and causes."""

    test: str
    text: str


def still_applies(broken: Break) -> bool:
    """Whether the text to replace occurs exactly once in the source."""
    return (ROOT / broken.path).read_text().count(broken.good) == 1


def plant(folder: Path, broken: Break) -> None:
    """Copy the code into *folder* and break it there."""
    assert still_applies(broken)
    for name in COPIED:
        # The bytecode of tests names their original files, but that of the source does not.
        ignored = shutil.ignore_patterns("__pycache__") if name == "tests" else None
        shutil.copytree(ROOT / name, folder / name, ignore=ignored)
    shutil.copyfile(ROOT / "pyproject.toml", folder / "pyproject.toml")
    path = folder / broken.path
    path.write_text(path.read_text().replace(broken.good, broken.bad))


def first_failure(folder: Path, broken: Break) -> Failure | None:
    """Return the first test that fails on the seeded bug, if one does."""
    command = [sys.executable, "-B", "-m", "pytest", "-q", "-x", "-p", "no:cacheprovider"]
    report = folder / "report.xml"
    options = ["--hypothesis-profile=unshrunk", "--tb=native", f"--junit-xml={report}"]
    done = subprocess.run(
        [*command, *options, *broken.tests],
        cwd=folder,
        capture_output=True,
        text=True,
        check=False,
        timeout=_RUN_S_MAX,
    )
    assert done.returncode in {0, 1}, done.stdout + done.stderr
    for case in ET.parse(report).iter("testcase"):
        for problem in (*case.findall("failure"), *case.findall("error")):
            return Failure(case.attrib["name"].partition("[")[0], _exceptions(problem.text or ""))
    return None


def _exceptions(traceback: str) -> str:
    """Leave out a traceback's frames, whose source lines could contain any expected words."""
    lines = [line.lstrip(" |").rstrip() for line in traceback.splitlines()]
    sources = {number + 1 for number, line in enumerate(lines) if line.startswith('File "')}
    frames = sources | {number - 1 for number in sources}
    kept = [line for number, line in enumerate(lines) if number not in frames]
    return "\n".join(line for line in kept if line.strip("^~"))
