"""Remembering git's answers to questions that name objects only by id, since none can change."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from mesh.worker.git.clones.process import Git, Result

#: Answers that are remembered, and the length of one. Together they bound the memory at 32 MB.
_ANSWERS_MAX: Final = 2_000
_CHARACTERS_MAX: Final = 16_000


class _NotKept(Exception):
    """Carries a result past `lru_cache`, which remembers no exception."""

    def __init__(self, result: Result) -> None:
        self.result = result


class Facts:
    """The answers that one process has got in one clone."""

    def __init__(self, git: Git) -> None:
        self._git = git
        self._remembered = lru_cache(maxsize=_ANSWERS_MAX)(self._answer)

    def ask(self, *arguments: str) -> Result:
        """
        Run git with *arguments*, unless the same command has succeeded before.

        A failure is not remembered: a missing object may arrive, and a shallow clone may be
        deepened. Nor does a success show that the objects are still there: `git gc` removes some.
        """
        try:
            return self._remembered(arguments)
        except _NotKept as passed:
            return passed.result

    def _answer(self, arguments: tuple[str, ...]) -> Result:
        result = self._git.run(*arguments)
        if result.code or len(result.output) > _CHARACTERS_MAX:
            raise _NotKept(result)
        return result
