"""The staging folder for mutating one package: a copy of the code with mutmut's settings."""

from __future__ import annotations

import filecmp
import shutil
import sys
from pathlib import Path
from typing import Final

from attrs import frozen

ROOT: Final = Path(__file__).resolve().parents[2]
#: Ignored by git but kept by `make clean`, because its contents take hours to compute.
STAGES: Final = ROOT / ".mutants"
COPIED: Final = ("crdt", "capability", "mesh", "cli", "simulations", "tests")


@frozen
class Stage:
    """
    A package, and the tests that must kill its mutants.

    Only the package's own tests count: a bug that only node-level tests would notice is still a
    gap.
    """

    package: str
    tests: tuple[str, ...]

    @property
    def folder(self) -> Path:
        return STAGES / self.package.replace("/", "-")


STAGE_BY_PACKAGE: Final = {
    stage.package: stage
    for stage in (
        Stage("crdt", ("tests/crdt",)),
        Stage("capability", ("tests/capability", "tests/vectors")),
        Stage("mesh/replica", ("tests/mesh/replica",)),
    )
}

# `raise` statements are not mutated: their messages are reviewed, not compared by tests. Timeouts
# are generous, because a quick test takes seconds on a busy machine and a timeout counts as a kill.
_SETTINGS: Final = """
[tool.mutmut]
source_paths = ["crdt", "capability", "mesh", "cli", "simulations"]
only_mutate = ["{package}/*"]
do_not_mutate_patterns = ['^\\s*raise ']
also_copy = ["mypy.ini"]
pytest_add_cli_args_test_selection = [{tests}]
pytest_add_cli_args = ["--hypothesis-profile=few", "-p", "no:cacheprovider"]
timeout_multiplier = 10.0
timeout_constant = 10.0
type_check_command = [
  "{python}", "-m", "mypy", "{package}", "--output=json", "--config-file=mypy.ini"
]
use_git_change_detection = false
on_dependency_change = "ignore"
"""

# The project's mypy settings, except the rules that the generated code itself breaks.
_TYPES: Final = """
[mypy]
strict = true
python_version = 3.15
warn_unused_ignores = false
enable_error_code = redundant-expr, truthy-bool
"""


def prepare(stage: Stage) -> None:
    """Update the staging copy to the current code, keeping the results of unchanged functions."""
    stage.folder.mkdir(parents=True, exist_ok=True)
    differ = [_copy(ROOT / name, stage.folder / name) for name in COPIED]
    if any(differ):
        # mutmut does not re-examine what the tests that it already knows call.
        call_stats(stage).unlink(missing_ok=True)
    tests = ", ".join(f'"{test}"' for test in stage.tests)
    settings = _SETTINGS.format(package=stage.package, tests=tests, python=sys.executable)
    _write(stage.folder / "pyproject.toml", (ROOT / "pyproject.toml").read_text() + settings)
    _write(stage.folder / "mypy.ini", _TYPES)


def call_stats(stage: Stage) -> Path:
    """Return the file in which mutmut records the functions that each test calls."""
    return stage.folder / "mutants" / "mutmut-stats.json"


def _copy(source: Path, target: Path) -> bool:
    """
    Copy only the files that differ, because mutmut regenerates mutants for newer files.

    Returns:
        Whether any file differed.
    """
    kept, differs = set(), False
    for path in sorted(source.rglob("*")):
        if path.is_dir() or "__pycache__" in path.parts:
            continue
        copy = target / path.relative_to(source)
        kept.add(copy)
        if not copy.exists() or not filecmp.cmp(path, copy, shallow=False):
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)
            differs = True
    for path in sorted(target.rglob("*.py")):
        if path not in kept:
            path.unlink()
            differs = True
    return differs


def _write(path: Path, text: str) -> None:
    if not path.exists() or path.read_text() != text:
        path.write_text(text)
