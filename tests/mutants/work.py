"""Running one package's mutants: a quick pass over all, then a thorough one over the survivors."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from tests.mutants.diffs import diffs_of, metas
from tests.mutants.stage import Stage, call_stats

#: (mutant, its diff) → whether a rule in `judged.toml` accepts it.
type IsJudged = Callable[[str, str], bool]

SURVIVED: Final = 0
#: A mutant of a function that no test calls while it runs: it may run while a module is loaded.
UNTESTED: Final = 33
#: The time limit for one run of a package's tests; a timeout counts as a kill.
CONFIRM_S_MAX: Final = 1_800
_MUTMUT: Final = Path(sys.executable).with_name("mutmut")


def run(stage: Stage, *, again: bool, is_judged: IsJudged) -> None:
    """Run mutmut on the untested mutants or, with *again*, on the unjudged survivors."""
    names: list[str] = []
    if again:
        diffs = diffs_of(_generated(stage))
        survivors = [key for key, code in verdicts(stage).items() if code in {SURVIVED, UNTESTED}]
        names = [key for key in survivors if not is_judged(key, diffs[key])]
        if not names:
            return
        confirmed(stage).unlink(missing_ok=True)
    command = [str(_MUTMUT), "run", "--max-children", "1", *names]
    subprocess.run(command, cwd=stage.folder, check=True)


def verdicts(stage: Stage) -> dict[str, int | None]:
    """Map each mutant to the exit code of its tests; None if it has not been run."""
    found: dict[str, int | None] = {}
    for path in metas(_generated(stage)):
        found |= json.loads(path.read_text())["exit_code_by_key"]
    return found


def confirm(stage: Stage, *, is_judged: IsJudged) -> None:
    """
    Apply each survivor to the source, and run its module's tests and all that reach it.

    This is slow but accurate. mutmut enables mutants only after the imports, which misses code that
    runs at import time, and its runs try few examples. Accepted survivors are skipped.
    """
    known, reaching = read_confirmed(stage), _reaching(stage)
    diffs = diffs_of(_generated(stage))
    for key, code in verdicts(stage).items():
        if code not in {SURVIVED, UNTESTED}:
            continue
        diff = diffs[key]
        row = known.get(key)
        if row is not None and row["diff"] == diff:
            continue
        killed = False
        if not is_judged(key, diff):
            with _applied(stage, key):
                # Run all cases of each test, not only the few of the first pass.
                tests = {name.partition("[")[0] for name in reaching.get(_function(key), ())}
                killed = _fails(
                    stage, [*_own_tests(stage, key), *sorted(tests)] if reaching else ()
                )
        known[key] = {"diff": diff, "killed": killed}
        confirmed(stage).write_text(json.dumps(known, indent=1))


def confirmed(stage: Stage) -> Path:
    return stage.folder / "confirmed.json"


def read_confirmed(stage: Stage) -> dict[str, Any]:
    path = confirmed(stage)
    return json.loads(path.read_text()) if path.exists() else {}


def _generated(stage: Stage) -> Path:
    return stage.folder / "mutants" / stage.package


@contextmanager
def _applied(stage: Stage, key: str) -> Iterator[None]:
    path = _source(stage, key)
    before, times = path.read_bytes(), path.stat()
    try:
        subprocess.run(
            [str(_MUTMUT), "apply", key], cwd=stage.folder, check=True, capture_output=True
        )
        assert path.read_bytes() != before, f"{key} changed nothing"
        yield
    finally:
        path.write_bytes(before)
        os.utime(path, ns=(times.st_atime_ns, times.st_mtime_ns))


def _source(stage: Stage, key: str) -> Path:
    for meta in metas(_generated(stage)):
        if key in json.loads(meta.read_text())["exit_code_by_key"]:
            return stage.folder / meta.relative_to(stage.folder / "mutants").with_suffix("")
    raise LookupError(key)


def _reaching(stage: Stage) -> dict[str, list[str]]:
    """Map each function to the tests that call it; empty if mutmut has not recorded that."""
    path = call_stats(stage)
    known: dict[str, list[str]] = (
        json.loads(path.read_text())["tests_by_mangled_function_name"] if path.exists() else {}
    )
    return known


def _own_tests(stage: Stage, key: str) -> list[str]:
    """Return the module's own test file, if the test tree mirrors it."""
    source = _source(stage, key).relative_to(stage.folder)
    mirrored = Path("tests", source.parent, f"test_{source.name}")
    return [str(mirrored)] if (stage.folder / mirrored).exists() else []


def _function(key: str) -> str:
    return key.rpartition("__mutmut_")[0]


def _fails(stage: Stage, tests: Sequence[str]) -> bool:
    command = [sys.executable, "-B", "-m", "pytest", "-q", "-x", "-p", "no:cacheprovider"]
    try:
        done = subprocess.run(
            [*command, *(tests or stage.tests)],
            cwd=stage.folder,
            capture_output=True,
            check=False,
            timeout=CONFIRM_S_MAX,
        )
    except subprocess.TimeoutExpired:
        return True
    return done.returncode != 0
