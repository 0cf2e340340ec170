"""
The edits of a change that its old check must not see: those to runners and to tools' settings.

The code under test must stay as the change has it, even if a command names it. So a named file
counts only if the check leads to it, and if its path is that of a tool.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Final

from mesh.worker.git.clones.committed_files import MAKEFILES, Files
from mesh.worker.git.clones.repository import Difference, Repository
from mesh.worker.landing import manifests
from mesh.worker.landing.check_files import NAMES

#: The settings that linters, type checkers, coverage tools and test runners find by name.
_SETTINGS: Final = (
    # CMake's file also lists the sources, without which new code does not build.
    *(name for name in NAMES if name != "CMakeLists.txt"),
    *("*ruff.toml", "*mypy.ini", ".flake8", "*pylintrc", "pyrightconfig.json", ".isort.cfg"),
    *(".eslint*", "eslint.config.*", ".prettier*", "prettier.config.*", "biome.json*", ".oxlint*"),
    *("tsconfig*.json", ".nycrc*", ".c8rc*", ".stylelint*", "karma.conf.*", "ava.config.*"),
    *("cypress.config.*", "jest.setup.*", "vitest.setup.*", "vitest.workspace.*", ".golangci.*"),
    *("*clippy.toml", "*rustfmt.toml", "nextest.toml", ".rubocop*.yml", ".simplecov"),
    *("composer.json", "phpstan*.neon*", "psalm*.xml*", "*phpcs.xml*", "checkstyle*.xml"),
    *(".pre-commit-config.yaml", ".shellcheckrc", ".clang-tidy"),
)
_TOOL_PATH: Final = re.compile(
    r"(?:^|[/._-])(?:scripts?|tools|hack|ci|run|runner|runtests|tests?|checks?|verify|\w*lint\w*"
    r"|coverage|jest|vitest|mypy|ruff)(?:$|[/._-])"
)
_DEPENDENCIES: Final = re.compile(r"requirements|constraints|[.-]lock")
_WORD: Final = re.compile(r"[\w./*:-]+")
_COMMENT: Final = re.compile(r"(?m)^\s*#.*")
#: A rule or a variable of make or just, with its indented lines.
_RULE: Final = re.compile(r"(?m)^([^\s:=][^\n:=]*)([:=].*(?:\n+[ \t].*)*)")
_FIRST_TARGET: Final = re.compile(r"(?m)^(\w[\w-]*) *:(?!=)")


def earlier_definition(
    repository: Repository, before: str, after: str, check: str, paths: list[str]
) -> dict[str, Difference]:
    """Return the state to put back for each of the changed *paths* that defines *check*."""
    candidates = [path for path in paths if _is_settings(path) or _is_tool(path)]
    if not candidates:
        return {}
    old, new = (Files.of(repository.git, commit) for commit in (before, after))
    earlier = repository.differences(after, before)
    found = {}
    words = _words_of(check, old, candidates)
    lasting = _folders(old) & _folders(new)
    for path in candidates:
        name = posixpath.basename(path)
        # A package that is new or gone takes its settings with it.
        if PurePosixPath(path).parent not in lasting:
            continue
        if name in manifests.SPLIT and path in new.modes:
            old_text = old.read(path) if path in old.modes else ""
            new_text = new.read(path)
            if (text := manifests.with_old_settings(name, old_text, new_text)) != new_text:
                blob = repository.git("hash-object", "-w", "--stdin", stdin=text)
                found[path] = Difference("100644", blob)
        elif _is_settings(path) or (path in old.modes and _is_named(path, words)):
            found[path] = earlier[path]
    return found


def _is_settings(path: str) -> bool:
    return any(fnmatchcase(posixpath.basename(path), name) for name in _SETTINGS)


def _is_tool(path: str) -> bool:
    return bool(_TOOL_PATH.search(path)) and not _DEPENDENCIES.search(path)


def _folders(files: Files) -> set[PurePosixPath]:
    direct = map(PurePosixPath, set(map(posixpath.dirname, files.modes)))
    return {above for folder in direct for above in (folder, *folder.parents)}


def _is_named(path: str, words: set[str]) -> bool:
    """Whether a word names *path* from any folder, or as Node.js or Python name a module."""
    parts = path.split("/")
    spellings = {"/".join(parts[start:]) for start in range(len(parts))}
    stems = {posixpath.splitext(it)[0] for it in spellings if "/" in it}
    spellings |= stems | {stem.replace("/", ".") for stem in stems}
    return not words.isdisjoint(spellings)


def _words_of(check: str, files: Files, paths: list[str]) -> set[str]:
    """Return the words of *check*, and of the recipes and shell scripts that it leads to."""
    folders = {folder for path in paths for folder in PurePosixPath(path).parents}
    recipes = {recipe for folder in folders for recipe in _recipes(files, folder)}
    scripts = {path for path in files.modes if posixpath.splitext(path)[1] in {"", ".sh"}}
    words = set[str]()
    texts = [check]
    while texts:
        for word in _WORD.findall(_COMMENT.sub("", "\n".join(texts))):
            # Its start may be a variable, as in $ROOT/scripts/test.sh.
            words |= {word.lstrip(":"), posixpath.normpath(word), word.partition("/")[2]}
        if re.search(r"(?m)\b(?:make|just)(?: +-\S+)* *(?:$|[;&|)])", "\n".join(texts)):
            words.add(".DEFAULT_GOAL")
        groups = tuple(word.rstrip("*") for word in words if word.endswith((":*", ":**")))
        run = {(name, text) for name, text in recipes if name in words or name.startswith(groups)}
        started = {path for path in scripts if _is_named(path, words)}
        texts = [*(text for _, text in run), *map(files.read, started)]
        recipes = recipes - run
        scripts = scripts - started
    return words


def _recipes(files: Files, folder: PurePosixPath) -> Iterator[tuple[str, str]]:
    """Yield each name by which a command runs a recipe of *folder*, with the recipe's text."""

    def read(name: str) -> str:
        return files.text(str(folder / name)).replace("\r\n", "\n")

    for text in map(read, (*MAKEFILES, "justfile", "Justfile")):
        for names, body in _RULE.findall(_COMMENT.sub("", text)):
            yield from ((name, body) for name in _WORD.findall(names))
        if first := _FIRST_TARGET.search(text):
            yield ".DEFAULT_GOAL", first[1]
    for text in map(read, ("package.json", "composer.json")):
        with suppress(ValueError, RecursionError, AttributeError):
            for name, body in json.loads(text).get("scripts", {}).items():
                yield from ((it, str(body)) for it in (name, re.sub(r"^(pre|post)", "", name)))
    yield "tox", read("tox.ini")
    yield "pre-commit", read(".pre-commit-config.yaml")
