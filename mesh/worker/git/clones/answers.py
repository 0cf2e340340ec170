"""
Answering common questions about a clone without starting git.

Answers about objects are remembered, since an object never changes, and answers about settings
until a file of settings changes. References and new commits are read from git's own files. Git is
asked whenever those are in any form but the plainest, so its answer stays the authority.
"""

from __future__ import annotations

import os
import re
import zlib
from collections.abc import Callable, Hashable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import define, field

from mesh.worker.git.clones.process import Git, Result, is_commit_id

#: Answers that are remembered, and the length of one. Together they bound the memory at 32 MB.
_ANSWERS_MAX: Final = 2_000
_CHARACTERS_MAX: Final = 16_000
#: A reference that only names commits, and that git cannot read as an expression.
_PLAIN_NAME: Final = re.compile(r"(?a)refs/(heads|remotes|mesh)(/[\w%-]+(\.(?!lock\b)[\w%-]+)*)+")
_LOCATING: Final = ("GIT_CONFIG", "HOME", "XDG_CONFIG_HOME")


@define
class _Memo:
    """Results that hold as long as a state does."""

    _held: tuple[Hashable, dict[Hashable, Result]] = field(factory=lambda: (None, {}))

    def get(
        self, state: Hashable, key: Hashable, ask: Callable[[], Result], codes: tuple[int, ...]
    ) -> Result:
        known, results = self._held
        if known != state or len(results) >= _ANSWERS_MAX:
            self._held = _, results = state, {}
        if (result := results.get(key)) is None:
            result = ask()
            if result.code in codes and len(result.output) <= _CHARACTERS_MAX:
                results[key] = result
        return result


@define
class Answers:
    """What one process knows about the clone whose shared git directory is *common*."""

    common: Path
    _facts: _Memo = field(factory=_Memo)
    _settings: _Memo = field(factory=_Memo)
    #: The files of settings with their state; no files if settings depend on the branch.
    _sources: tuple[list[Path], Hashable] | None = None

    def fact(self, git: Git, *arguments: str, codes: tuple[int, ...]) -> Result:
        """Run a command that names objects only by id. Its exit *codes* are answers."""
        return self._fact(arguments, lambda: git.run(*arguments), codes)

    def _fact(self, key: Hashable, ask: Callable[[], Result], codes: tuple[int, ...]) -> Result:
        # Git removes objects when it repacks, and finds further parents when a clone is deepened.
        state = tuple(_modified(self.common / name) for name in ("objects/pack", "shallow"))
        return self._facts.get(state, key, ask, codes)

    def config(self, git: Git, *arguments: str) -> Result:
        """Run `git config` with *arguments*, which must only read."""
        sources = self._sources
        if sources is None or sources[1] != _state(sources[0]):
            files = list(dict.fromkeys(self._files(git)))
            sources = self._sources = files, _state(files)
        if not sources[0]:
            return git.run("config", *arguments)
        return self._settings.get(
            sources[1], arguments, lambda: git.run("config", *arguments), (0, 1)
        )

    def _files(self, git: Git) -> Iterator[Path]:
        """Yield the files that git reads, or would read if they existed."""
        listed = git.run("config", "--list", "--show-origin", "-z").output
        if "\0includeif.onbranch:" in listed:
            return
        home = Path(os.environ.get("HOME", "/"))
        yield from (self.common / "config", self.common / "config.worktree", home / ".gitconfig")
        yield Path(os.environ.get("XDG_CONFIG_HOME") or home / ".config", "git", "config")
        yield Path(os.environ.get("GIT_CONFIG_SYSTEM") or "/etc/gitconfig")
        yield from map(Path, filter(None, [os.environ.get("GIT_CONFIG_GLOBAL")]))
        words = listed.split("\0")
        for origin, entry in zip(words[::2], words[1::2], strict=False):
            if origin.startswith("file:"):
                yield (file := git.folder / origin.removeprefix("file:"))
                if included := re.fullmatch(r"(?s)include(?:if\.[^\n]*)?\.path\n(.+)", entry):
                    yield file.parent / os.path.expanduser(included[1])  # noqa: PTH111 - no error

    def reference(self, name: str) -> str | None:
        """Return the id in the reference *name*, or "" if there is none; None if git must tell."""
        if not _PLAIN_NAME.fullmatch(name) or (self.common / "reftable").exists():
            return None
        try:
            # In this order, because git packs a reference before it deletes its file.
            with suppress(FileNotFoundError):
                value = os.fsdecode((self.common / name).read_bytes()).removesuffix("\n")
                return value if is_commit_id(value) else None
            packed = (self.common / "packed-refs").read_bytes()
        except FileNotFoundError:
            return "" if (self.common / "HEAD").exists() else None
        except OSError:
            return None
        if (end := packed.find(f" {name}\n".encode())) < 0:
            return ""
        value = os.fsdecode(packed[packed.rfind(b"\n", 0, end) + 1 : end])
        return value if is_commit_id(value) else None

    def commit(self, git: Git, name: str) -> str | None:
        """Return the text of the commit with the id *name*; None if this clone has none."""
        with suppress(OSError, zlib.error):
            loose = (self.common / "objects" / name[:2] / name[2:]).read_bytes()
            inflater = zlib.decompressobj()
            header, _, text = inflater.decompress(loose, _CHARACTERS_MAX).partition(b"\0")
            if inflater.eof and header == b"commit %d" % len(text):
                return os.fsdecode(text)
            if header.startswith((b"tree ", b"blob ", b"tag ")):
                return None

        def ask() -> Result:
            header, _, text = git.run("cat-file", "--batch", stdin=name).output.partition("\n")
            return Result(int(not header.startswith(f"{name} commit ")), text[:-1], "")

        found = self._fact(name, ask, (0,))
        return None if found.code else found.output


def _modified(path: Path) -> int | None:
    with suppress(OSError):
        return path.stat().st_mtime_ns
    return None


def _state(files: list[Path]) -> Hashable:
    variables = [(name, os.environ[name]) for name in os.environ if name.startswith(_LOCATING)]
    return *variables, *map(content, files)


def content(path: Path) -> bytes | None:
    with suppress(OSError):
        return path.read_bytes()
    return None
