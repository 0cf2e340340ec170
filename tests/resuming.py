"""
`--resume FILE`: a long run records what has passed, and its next start leaves those tests out.

The record holds for one state of the source, and a run that passes as a whole removes it.
`--slice N` runs only a part of the tests, and adds to the same record.
"""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

import pytest

from tests.turns import group_of

#: `make slow` takes about three hours on two cores, so a slice takes about twenty minutes.
SLICES = 9


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--resume", type=Path, help="Record passed tests here, and leave them out.")
    parser.addoption(
        "--resume-after-changes", action="store_true", help="Even if the source has changed."
    )
    parser.addoption(
        "--slice", type=int, choices=range(1, SLICES + 1), help="With --resume: run only this part."
    )


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("resume"):
        config.pluginmanager.register(Record(config, path.absolute()))


def source_state(root: Path) -> str:
    """Return a digest of the commit, the changes to it, and the names of new files."""
    digest = hashlib.sha256()
    for words in (["rev-parse", "HEAD"], ["diff", "HEAD"], ["status", "--porcelain"]):
        digest.update(
            subprocess.run(["git", *words], cwd=root, capture_output=True, check=False).stdout
        )
    return digest.hexdigest()


class Record:
    """The file has the source's state in its first line, and a test's id in each further one."""

    def __init__(self, config: pytest.Config, path: Path) -> None:
        self._path = path
        self._is_writer = not hasattr(config, "workerinput")
        self._slice: int | None = config.getoption("slice")
        self._unfinished: set[str] = set()
        if self._is_writer:
            self._begin(source_state(config.rootpath), config.getoption("resume_after_changes"))
        self._passed = set(path.read_text().splitlines()[1:])

    def _begin(self, state: str, accepts_changes: bool) -> None:
        lines = self._path.read_text().splitlines() if self._path.exists() else []
        passed = lines[1:] if accepts_changes or lines[:1] == [state] else []
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_text("".join(f"{line}\n" for line in (state, *passed)))

    def pytest_report_header(self) -> str:
        return f"resuming: {len(self._passed)} tests have passed before, according to {self._path}"

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        config.hook.pytest_deselected(items=[it for it in items if not self._is_due(it.nodeid)])
        items[:] = [item for item in items if self._is_due(item.nodeid)]

    def _is_due(self, case: str) -> bool:
        return case not in self._passed and self._slice in {None, group_of(case, SLICES) + 1}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self._unfinished.add(report.nodeid)
        if self._is_writer and report.when == "teardown" and report.nodeid not in self._unfinished:
            with self._path.open("a") as file:
                file.write(f"{report.nodeid}\n")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.config.getoption("collectonly"):
            return
        # The earlier run may have been interrupted after its last test.
        if self._passed and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK
        if self._is_writer and self._slice is None and session.exitstatus == pytest.ExitCode.OK:
            self._path.unlink()
