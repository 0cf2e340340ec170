"""Which changed files define the check, so that a task could pass by changing them."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Final

from mesh.worker.git.clones.repository import Repository
from mesh.worker.landing.manifests import MANIFESTS, only_dependencies_differ

#: Names of files that select or configure tests, in any folder.
NAMES: Final = (
    *("Makefile", "makefile", "GNUmakefile", "*.mk", "[Jj]ustfile", "Taskfile.y*ml", "Rakefile"),
    *("conftest.py", "pytest.ini", ".pytest.ini", "pytest.toml", "tox.ini", "noxfile.py"),
    *("pyproject.toml", "setup.cfg", ".coveragerc", "sitecustomize.py"),
    *("package.json", "jest.config.*", "vitest.config.*", "playwright.config.*", ".mocharc*"),
    *("Cargo.toml", "pom.xml", "build.gradle*", "CMakeLists.txt", "phpunit.xml*", ".rspec"),
)
_WORD: Final = re.compile(r"[^\s\"'`;&|()<>=:,]+")
#: Files that are searched for the scripts which they run.
_SEARCHED_MAX: Final = 8


def check_files(
    repository: Repository,
    tip: str,
    changed: Sequence[str],
    commands: Iterable[str],
    merge: str | None = None,
) -> list[str]:
    """
    Return those *changed* files that define *commands*, as they were at *tip*.

    These are the files that the commands name, the shell scripts that those or the Makefile or
    `package.json` name, and the usual configuration files. Tests themselves are not among them,
    nor are manifests in which *merge* changes only dependencies.
    """
    named = _paths(" ".join(commands))
    if "pre-commit" in named:
        named.add(".pre-commit-config.yaml")
    if scripts := [path for path in changed if posixpath.splitext(path)[1] in {"", ".sh"}]:
        callers = ["Makefile", "package.json", *sorted(p for p in named if "." in p or "/" in p)]
        for caller in callers[:_SEARCHED_MAX]:
            text = repository.git.run("cat-file", "blob", f"{tip}:{caller}").output
            named |= _paths(text).intersection(scripts)
    return [
        path
        for path in changed
        if path in named or any(fnmatchcase(posixpath.basename(path), name) for name in NAMES)
        if not (merge and _keeps_settings(repository, path, tip, merge))
    ]


def _keeps_settings(repository: Repository, path: str, *commits: str) -> bool:
    if (name := posixpath.basename(path)) not in MANIFESTS:
        return False
    old, new = (repository.git.run("cat-file", "blob", f"{commit}:{path}") for commit in commits)
    return old.code == new.code == 0 and only_dependencies_differ(name, old.output, new.output)


def _paths(text: str) -> set[str]:
    return {posixpath.normpath(word.lstrip("@")) for word in _WORD.findall(text)}
