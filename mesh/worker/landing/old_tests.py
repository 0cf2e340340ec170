"""
The old tests judge the new code.

A change that edits or removes existing test files is checked once more, with all of its changes to
test files undone. This needs no knowledge of the test framework.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from attrs import evolve, frozen

from mesh.core.checks import OldTests
from mesh.worker.git.process import valid_unicode
from mesh.worker.git.repository import Repository
from mesh.worker.git.touched_tests import TouchedTests, touched_tests
from mesh.worker.landing.target import TargetJudge, quoted
from mesh.worker.queue.schedule import PASSES_MAX
from mesh.worker.queue.turn import RUNS_MAX
from mesh.worker.shell import command_of

_USUAL_NAME: Final = re.compile(
    r"(?:^|/)(?:(?:tests?|spec|__tests__)/.*|test_[^/]*|[^/]*(?:[._-](?:test|spec)|Tests?)\.\w+)$"
)
_FILES_MAX: Final = 20


@frozen
class Finding:
    """What a change does to existing tests. *failure* has the end of the output if they fail."""

    outcome: str
    files: Sequence[str]
    removed: Sequence[str]
    failure: str = ""

    def for_receipt(self) -> OldTests:
        files, removed = (
            [valid_unicode(name)[-200:] for name in names[:_FILES_MAX]]
            for names in (self.files, self.removed)
        )
        return OldTests(outcome=self.outcome, files=files, removed=removed, reason=None)


def run_old_tests(
    judge: TargetJudge, before: str, after: str, patterns: Sequence[str]
) -> Finding | None:
    """
    Judge the commit *after* by the tests of *before*; None if it has left them alone.

    Without *patterns* or a check nothing runs, and only removed test files are found.
    """
    repository = judge.target.remote.repository
    if not patterns or judge.merger.check is None:
        gone = repository.differences(before, after).items()
        usual = [path for path, now in gone if not int(now.mode) and _USUAL_NAME.search(path)]
        removed = _not_moved(repository, before, after, usual)
        return Finding("unchecked", removed, removed) if removed else None
    touched = touched_tests(repository, before, after, patterns)
    if not touched.existing:
        return None
    removed = _not_moved(repository, before, after, touched.removed)
    finding = Finding("passed", touched.existing, removed)
    failure = _failure(judge, _undone(repository, after, touched), after)
    return evolve(finding, outcome="failed", failure=failure) if failure else finding


def _not_moved(repository: Repository, before: str, after: str, gone: list[str]) -> list[str]:
    """Return the files of *gone* that are no tests under another name either."""
    if not gone:
        return []
    options = ("-r", "--find-renames", "--diff-filter=R", "--name-status")
    words = repository.git("diff-tree", "-z", *options, before, after).split("\0")
    moved = {
        old
        for old, new in zip(words[1::3], words[2::3], strict=True)
        if Path(old).suffix == Path(new).suffix
        and (_USUAL_NAME.search(new) or not _USUAL_NAME.search(old))
    }
    return [path for path in gone if path not in moved]


def _undone(repository: Repository, commit: str, touched: TouchedTests) -> str:
    """Return the tree of *commit* with its test files as they were."""
    # The mode 0 removes a path. Those come first, since a file may have become a folder.
    entries = sorted(f"{mode} {blob}\t{path}\0" for path, (mode, blob) in touched.before.items())
    with tempfile.TemporaryDirectory(dir=repository.state) as folder:
        git = repository.git.using(GIT_INDEX_FILE=str(Path(folder) / "index"))
        git("read-tree", commit)
        git("update-index", "--replace", "-z", "--index-info", stdin="".join(entries))
        return git("write-tree")


def _failure(judge: TargetJudge, tree: str, parent: str) -> str:
    """Return how the check fails on *tree*; empty if it passes. A reviewer's run is reused."""
    target, schedule = judge.target, judge.target.schedule
    with target.lock:
        if (known := "" if tree in schedule.passes else schedule.old_tests.get(tree)) is not None:
            return known
    commit = target.remote.repository.git("commit-tree", tree, "-p", parent, "-m", "Old tests")
    failure = ""
    for _ in range(RUNS_MAX):
        if not (run := judge.merger.run_check(commit)).has_failed:
            break
    else:
        failure = f"`{command_of(run.command)}` {run.ending}:\n{quoted(run)}"
    with target.lock:
        schedule.old_tests[tree] = failure
        if len(schedule.old_tests) > PASSES_MAX:
            del schedule.old_tests[next(iter(schedule.old_tests))]
    return failure
