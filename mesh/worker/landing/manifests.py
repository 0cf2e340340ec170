"""Whether a change to a package manifest is confined to its version and its dependencies."""

from __future__ import annotations

import json
import re
import tomllib
from typing import Final

#: The tables and lists of dependencies, by their dotted paths.
_DEPENDENCIES: Final = re.compile(
    r"(?:dev|peer|optional)Dependencies|dependency-groups|build-system\.requires"
    r"|(?:(?:project|workspace|tool\.(?:uv|pdm|poetry(?:\.group\.[^.]+)?)|target\..+)\.)?"
    r"(?:(?:dev|build|optional)-)?dependencies"
    r"|(?:(?:project|package|tool\.poetry)\.)?version"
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


def only_dependencies_differ(name: str, old: str, new: str) -> bool:
    """Compare two texts of the manifest *name*. One that cannot be read differs."""
    try:
        return _rest(name, old) == _rest(name, new)
    except (ValueError, RecursionError):
        return False


def _rest(name: str, text: str) -> object:
    text = text.removeprefix("\ufeff")
    if name in _DECLARATIONS:
        return re.sub(_DECLARATIONS[name], "", text).split()
    return _settings(json.loads(text) if name.endswith(".json") else tomllib.loads(text), ())


def _settings(value: object, path: tuple[str, ...]) -> dict[tuple[str, ...], object]:
    """Flatten a document. Of its dependencies, keep those that come from no registry."""
    is_listed = any(_DEPENDENCIES.fullmatch(".".join(path[: n + 1])) for n in range(len(path)))
    if isinstance(value, dict) and (value or is_listed or not path):
        return {k: v for key, it in value.items() for k, v in _settings(it, (*path, key)).items()}
    if is_listed and path[-1] != "path":
        listed = value if isinstance(value, list) else [value]
        sources = [it for it in listed if isinstance(it, str) and _SOURCE.search(it)]
        return {path: sources} if sources else {}
    return {path: value}
