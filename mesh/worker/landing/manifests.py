"""Telling a package manifest's metadata and dependencies from its settings for the check."""

from __future__ import annotations

import json
import re
import tomllib
from difflib import SequenceMatcher
from typing import Final

#: The tables and lists of dependencies, by their dotted paths.
_DEPENDENCIES: Final = re.compile(
    r"(?:dev|peer|optional)Dependencies|dependency-groups|build-system\.requires"
    r"|(?:(?:project|workspace|tool\.(?:uv|pdm|poetry(?:\.group\.[^.]+)?)|target\..+)\.)?"
    r"(?:(?:dev|build|optional)-)?dependencies"
    r"|(?:(?:project|package|tool\.poetry)\.)?version"
)
#: The keys that only describe a package to people, and what is below them.
_DESCRIPTIVE: Final = re.compile(
    r"(?:(?:project|package|workspace\.package|tool\.poetry)\.)?"
    r"(?:urls|homepage|repository|documentation|bugs|funding|description|readme|keywords"
    r"|classifiers|categories|authors?|maintainers|contributors|license(?:-files?)?)(?:\..*)?"
)
#: A path, an address or an alias, with which a task could put its own code in place of a tool.
_SOURCE: Final = re.compile(r"[:/]|^\.")
_GRADLE: Final = r"(?m)^\s*\w*(?:[iI]mplementation|[aA]pi|Only)[ (]+[\"'][\w.:+-]+[\"']\)?\s*$"
#: The same for formats that are not parsed.
_DECLARATIONS: Final = {
    "pom.xml": r"<dependency>(?:\s*<(groupId|artifactId|version|scope)>[^<]*</\1>)*\s*</dependency>"
    r"|</?dependencies>",
    "setup.cfg": r"(?m)^(?:install_requires|tests_require) *=[^:/\n]*$(?:\n[ \t][^:/\n]*$)*",
    "build.gradle": _GRADLE,
    "build.gradle.kts": _GRADLE,
}
MANIFESTS: Final = frozenset({"package.json", "pyproject.toml", "Cargo.toml", *_DECLARATIONS})
#: The manifests that `with_old_settings` takes.
SPLIT: Final = MANIFESTS | {"composer.json"}
#: The keys and sections that define a check. The others say what is installed and built.
_CHECK_KEYS: Final = (
    *("scripts", "wireit", "jest", "mocha", "ava", "tap", "nyc", "c8"),
    *("eslintConfig", "eslintIgnore", "prettier", "stylelint", "xo", "standard"),
)
_CHECK_SECTION: Final = re.compile(
    r"\[+ *(?:tool[.:](?!uv|poetry|pdm(?!\.scripts)|hatch(?!\.envs\..*scripts)|setuptools|flit"
    r"|maturin|scikit-build|pixi)|(?:workspace\.)?lints|test\]|flake8|mypy|coverage:|isort"
    r"|pycodestyle|pylint)"
)
_SECTION_START: Final = re.compile(r"(?m)^(?=[ \t]*\[+ *[a-zA-Z][^\n\]]*\]+[ \t\r]*(?:#.*)?$)")


def only_dependencies_differ(name: str, old: str, new: str) -> bool:
    """Compare two texts of the manifest *name*. One that cannot be read differs."""
    try:
        return _rest(name, old) == _rest(name, new)
    except ValueError, RecursionError:
        return False


def with_old_settings(name: str, old: str, new: str) -> str:
    """
    Return the *new* text of a manifest with the check's settings of the *old*, which may be empty.

    The layout is kept, since the check may compare it with a formatter's. If a text cannot be read,
    the result is the new one.
    """
    try:
        if name.endswith(".json"):
            return _with_old_keys(old or "{}", new)
        if name.endswith((".toml", ".cfg")):
            text = _with_old_sections(old, new)
            if name.endswith(".toml"):
                tomllib.loads(text.removeprefix("\ufeff"))
            return text
    except ValueError, TypeError, RecursionError:
        return new
    return _with_old_lines(name, old, new) if old else new


def _with_old_keys(old: str, new: str) -> str:
    before, after = (dict(json.loads(text.removeprefix("\ufeff"))) for text in (old, new))
    merged = {key: it for key, it in after.items() if key in before or key not in _CHECK_KEYS}
    merged |= {key: before[key] for key in _CHECK_KEYS if key in before}
    if merged == after:
        return new
    if merged == before:
        return old
    indent = re.search(r"\n([ \t]+)", new)
    text = json.dumps(merged, indent=indent[1] if indent else None, ensure_ascii=new.isascii())
    return f"{text}\n".replace("\n", "\r\n" if "\r\n" in new else "\n")


def _with_old_sections(old: str, new: str) -> str:
    def split(text: str) -> tuple[list[str], list[str]]:
        sections = [it.strip() for it in _SECTION_START.split(text.removeprefix("\ufeff"))]
        settings = list(filter(_CHECK_SECTION.match, sections))
        return settings, [it for it in sections if it and it not in settings]

    (old_settings, old_rest), (new_settings, new_rest) = split(old), split(new)
    if old_settings == new_settings:
        return new
    return old if old_rest == new_rest else "\n\n".join((*new_rest, *old_settings)) + "\n"


def _with_old_lines(name: str, old: str, new: str) -> str:
    """Apply to *old* each edit of *new* that changes only dependencies."""
    if only_dependencies_differ(name, old, new):
        return new
    lines = old.splitlines(keepends=True)
    wanted = new.splitlines(keepends=True)
    for _, start, end, first, last in reversed(SequenceMatcher(None, lines, wanted).get_opcodes()):
        tried = [*lines[:start], *wanted[first:last], *lines[end:]]
        if only_dependencies_differ(name, old, "".join(tried)):
            lines = tried
    return "".join(lines)


def _rest(name: str, text: str) -> object:
    text = text.removeprefix("\ufeff")
    if name in _DECLARATIONS:
        return re.sub(_DECLARATIONS[name], "", text).split()
    return _settings(json.loads(text) if name.endswith(".json") else tomllib.loads(text), ())


def _settings(value: object, path: tuple[str, ...]) -> dict[tuple[str, ...], object]:
    """Flatten a document. Of its dependencies, keep those that come from no registry."""
    if _DESCRIPTIVE.fullmatch(".".join(path)):
        return {}
    is_listed = any(_DEPENDENCIES.fullmatch(".".join(path[: n + 1])) for n in range(len(path)))
    if isinstance(value, dict) and (value or is_listed or not path):
        return {k: v for key, it in value.items() for k, v in _settings(it, (*path, key)).items()}
    if is_listed and path[-1] != "path":
        listed = value if isinstance(value, list) else [value]
        sources = [it for it in listed if isinstance(it, str) and _SOURCE.search(it)]
        return {path: sources} if sources else {}
    return {path: value}
