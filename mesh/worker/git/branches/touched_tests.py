"""The files of a change that match the project's `tests`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from attrs import frozen

from mesh.worker.git.clones.repository import Difference, Repository


@frozen
class TouchedTests:
    """The earlier state of each test file that differs, and those that are gone."""

    before: Mapping[str, Difference]
    removed: list[str]

    @property
    def existing(self) -> list[str]:
        """The files that were edited or removed, rather than added."""
        return [path for path, state in self.before.items() if int(state.mode)]


def touched_tests(
    repository: Repository, before: str, after: str, patterns: Sequence[str]
) -> TouchedTests:
    if not patterns:
        return TouchedTests({}, [])
    from mesh.features.policy.file_scopes import is_within  # noqa: PLC0415 - it loads trio

    now = repository.differences(before, after)
    paths = [path for path in now if is_within(path, patterns)]
    earlier = repository.differences(after, before) if paths else {}
    removed = [path for path in paths if not int(now[path].mode)]
    return TouchedTests({path: earlier[path] for path in paths}, removed)
