"""The files of one folder of a commit, read without a worktree."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from typing import Any, Final

from attrs import frozen

from mesh.worker.git.clones.process import Git

MAKEFILES: Final = ("GNUmakefile", "makefile", "Makefile")
_EXECUTABLE: Final = "100755"
_LINK: Final = "120000"


@frozen
class Files:
    """
    Committed files. A lander sees nothing else, so the user's working files are not read.

    Attributes:
        modes: Git's mode of each file, by its path.
    """

    modes: Mapping[str, str]
    read: Callable[[str], str]

    @classmethod
    def of(cls, git: Git, commit: str) -> Files:
        entries = (entry.partition("\t") for entry in git.paths("ls-tree", "-r", commit))
        modes = {path: head.split()[0] for head, _, path in entries}

        def read(path: str) -> str:
            if modes[path] != _LINK:
                return git.run("cat-file", "blob", f"{commit}:{path}").output
            found = git.run("cat-file", "--batch", "--follow-symlinks", stdin=f"{commit}:{path}\n")
            head, _, text = found.output.partition("\n")
            return text if " blob " in head else ""

        return cls(modes, cache(read))

    def __contains__(self, path: str) -> bool:
        return path in self.modes

    def below(self, folder: str) -> Files:
        if not folder:
            return self
        start = f"{folder}/"
        modes = {p.removeprefix(start): m for p, m in self.modes.items() if p.startswith(start)}
        return Files(modes, lambda path: self.read(start + path))

    def matching(self, pattern: str) -> list[str]:
        return sorted(filter(re.compile(pattern).fullmatch, self.modes))

    def is_executable(self, path: str) -> bool:
        return self.modes.get(path) == _EXECUTABLE

    def text(self, path: str) -> str:
        """Return a file's text without a byte order mark; empty if there is no such file."""
        return self.read(path).removeprefix("\ufeff") if path in self else ""

    def document(self, path: str) -> Mapping[str, Any]:
        """Return a JSON or TOML file's object. If it is invalid, the trial run will say why."""
        with suppress(ValueError, RecursionError):
            return table((json if path.endswith(".json") else tomllib).loads(self.text(path)))
        return {}


def table(document: object, *path: str) -> Mapping[str, Any]:
    """Return the object at the key *path*; empty if there is anything else."""
    for key in path:
        document = document.get(key) if isinstance(document, dict) else None
    return document if isinstance(document, dict) else {}
