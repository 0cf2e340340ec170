"""
The old tests and the old check judge the new code.

A change that edits existing tests, or the files that define the check, is checked once more with
those edits undone. This needs no knowledge of the test framework. A change can also disable the
check without breaking anything yet, so a changed check must still notice an emptied source file.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from attrs import frozen

from mesh.core.bounded import drop_oldest
from mesh.core.checks import OldCheck, OldTests
from mesh.core.errors import Unavailable
from mesh.worker.git.branches.touched_tests import TouchedTests, touched_tests
from mesh.worker.git.clones.committed_files import Files
from mesh.worker.git.clones.edited_trees import edited, probes
from mesh.worker.git.clones.parts import sources
from mesh.worker.git.clones.process import valid_unicode
from mesh.worker.git.clones.repository import Difference, Repository
from mesh.worker.git.worktrees.environments import Use
from mesh.worker.landing.check_definition import earlier_definition
from mesh.worker.landing.check_files import check_files
from mesh.worker.landing.target import TargetJudge, quoted
from mesh.worker.queue.schedule import PASSES_MAX, Failure
from mesh.worker.queue.turn import RUNS_MAX

_USUAL_NAME: Final = re.compile(
    r"(?:^|/)(?:(?:tests?|spec|__tests__)/.*|test_[^/]*|[^/]*(?:[._-](?:test|spec)|Tests?)\.\w+)$"
)
_FILES_MAX: Final = 20
#: Each costs one run of the check, for which the merge queue waits. A guess.
PROBES_MAX: Final = 3
_NOT_FOUND: Final = 127


@frozen
class Finding:
    """What a change does to existing tests. *failure* has the end of the output if they fail."""

    outcome: str
    files: Sequence[str]
    removed: Sequence[str]
    failure: str = ""

    def for_receipt(self) -> OldTests:
        files = for_receipt(self.files)
        removed = for_receipt(self.removed)
        return OldTests(outcome=self.outcome, files=files, removed=removed, reason=None)


@frozen
class CheckFinding:
    """What a change does to the check; see `OldCheck`. *failure* has the old check's output."""

    outcome: str
    files: Sequence[str]
    failure: str = ""
    probe: str | None = None

    def for_receipt(self) -> OldCheck:
        files = for_receipt(self.files)
        probe = self.probe and for_receipt([self.probe])[0]
        return OldCheck(outcome=self.outcome, files=files, probe=probe, reason=None)


@frozen
class Findings:
    """Each is None if the change has left those files alone."""

    tests: Finding | None = None
    check: CheckFinding | None = None


def for_receipt(names: Sequence[str]) -> list[str]:
    return [valid_unicode(name)[-200:] for name in names[:_FILES_MAX]]


@frozen
class Edits:
    """
    What a change does to the files that judge it.

    Attributes:
        definition: The earlier state of the files that define the check, and are no tests.
        check_files: Those, and the files that may define the check but are not put back.
    """

    tests: TouchedTests
    definition: Mapping[str, Difference]
    check_files: list[str]

    @classmethod
    def between(
        cls, repository: Repository, before: str, after: str, check: str, patterns: Sequence[str]
    ) -> Edits:
        tests = touched_tests(repository, before, after, patterns)
        changed = repository.changed_files(before, after)
        others = [path for path in changed if path not in tests.before]
        definition = earlier_definition(repository, before, after, check, others)
        named = check_files(repository, before, changed, [check], after)
        return cls(tests, definition, sorted({*definition, *named}))

    def __bool__(self) -> bool:
        return bool(self.tests.existing or self.check_files)


def run_old_tests(judge: TargetJudge, before: str, after: str, patterns: Sequence[str]) -> Findings:
    """
    Judge the commit *after* by the tests and the check of *before*.

    Without *patterns* or a check nothing runs, and only removed test files are found.
    """
    repository = judge.target.remote.repository
    if not patterns or judge.merger.check is None:
        gone = repository.differences(before, after).items()
        usual = [path for path, now in gone if not int(now.mode) and _USUAL_NAME.search(path)]
        removed = _not_moved(repository, before, after, usual)
        return Findings(Finding("unchecked", removed, removed) if removed else None)
    edits = Edits.between(repository, before, after, judge.merger.check, patterns)
    return _Comparison(judge, repository, before, after, edits).run() if edits else Findings()


@frozen
class _Comparison:
    judge: TargetJudge
    repository: Repository
    before: str
    after: str
    edits: Edits

    def run(self) -> Findings:
        of_tests, of_check = self._failures()
        tests = None
        check = None
        touched = self.edits.tests
        if touched.existing:
            removed = _not_moved(self.repository, self.before, self.after, touched.removed)
            outcome, text = ("failed", of_tests.text) if of_tests else ("passed", "")
            tests = Finding(outcome, touched.existing, removed, text)
        if files := self.edits.check_files:
            if of_check and of_check.has_run:
                check = CheckFinding("failed", files, of_check.text)
            else:
                check = self._probe() or CheckFinding("unchecked" if of_check else "passed", files)
        return Findings(tests, check)

    def _failures(self) -> tuple[Failure | None, Failure | None]:
        """Return how the old tests fail, and the old check. If both pass, that takes one run."""
        tests = self.edits.tests
        definition = self.edits.definition
        both = self._failure_with(self._undone)
        if both is None:
            return None, None
        if not definition:
            # Without edited tests, the cause is an added file, such as a conftest.py.
            return (both, None) if tests.existing else (None, both)
        of_check = self._failure_with(definition)
        if not tests.existing:
            return None, of_check
        of_tests = self._failure_with(tests.before)
        # If neither fails alone, each edit is enough to hide the failure.
        return (of_tests, of_check) if of_tests or of_check else (both, both)

    @property
    def _undone(self) -> Mapping[str, Difference]:
        edits = self.edits
        adds_settings = any(path in edits.tests.before for path in edits.check_files)
        if edits.tests.existing or edits.definition or adds_settings:
            return {**edits.tests.before, **edits.definition}
        return {}

    def _failure_with(self, states: Mapping[str, Difference]) -> Failure | None:
        return self._failure_of(self.after, states) if states else None

    def _failure_of(
        self, commit: str, states: Mapping[str, Difference], *, is_probe: bool = False
    ) -> Failure | None:
        tree = edited(self.repository, commit, states)
        return _failure(self.judge, tree, commit, control=self.after, is_probe=is_probe)

    def _probe(self) -> CheckFinding | None:
        """Look for a source file whose loss the old check notices, and the new one does not."""
        # On the new code, a file that the change has stopped using raises no false alarm.
        if self._undone and self._failure_with(self._undone) is None:
            old = self.after
            states = self._undone
        else:
            old = self.before
            states = {}
        for path, empty in self._probes():
            if self._failure_of(self.after, {path: empty}, is_probe=True):
                continue
            if self._failure_of(old, states):
                return None
            if noticed := self._failure_of(old, {**states, path: empty}, is_probe=True):
                return CheckFinding("failed", self.edits.check_files, noticed.text, path)
        return None

    def _probes(self) -> list[tuple[str, Difference]]:
        """Choose among the sources that the old tests know, nearest to the edited files first."""
        repository = self.repository
        files = self.edits.check_files
        parts = sources(Files.of(repository.git, self.before))
        others = ([name for name in names if name not in files] for names in parts)

        def distance(probe: tuple[str, Difference]) -> int:
            return -max(len(posixpath.commonpath((probe[0], path))) for path in files)

        return sorted(probes(repository, self.after, others).items(), key=distance)[:PROBES_MAX]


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


def _failure(
    judge: TargetJudge, tree: str, parent: str, *, control: str, is_probe: bool
) -> Failure | None:
    """
    Return how the check fails on *tree*, twice unless it *is_probe*. Results are reused.

    Raises Unavailable if the set-up fails on the commit *control* too, as in a registry's outage.
    """
    target = judge.target
    schedule = judge.target.schedule
    with target.lock:
        if tree in schedule.passes:
            return None
        if tree in schedule.old_tests:
            return schedule.old_tests[tree]
    commit = target.remote.repository.git("commit-tree", tree, "-p", parent, "-m", "Old tests")
    failure = None
    run_check = partial(judge.merger.run_check, commit, Use.EXPERIMENT, is_probe=is_probe)
    for _ in range(1 if is_probe else RUNS_MAX):
        if not (run := run_check()).has_failed:
            break
    if run.is_setup:
        if judge.merger.prepare(control, Use.EXPERIMENT) is not None:
            raise Unavailable(f"the old tests cannot run, since {run.name} {run.ending}")
        # An outage may have ended just now, so run the check again.
        run = run_check()
    if run.has_failed:
        has_run = run.command == judge.merger.check and run.code != _NOT_FOUND
        failure = Failure(f"{run.name} {run.ending}:\n{quoted(run)}", has_run)
    with target.lock:
        schedule.old_tests[tree] = failure
        drop_oldest(schedule.old_tests, PASSES_MAX)
    return failure
