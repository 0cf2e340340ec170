"""The parts of a repository, their source files, and its test files."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from mesh.worker.git.clones.committed_files import Files

#: Folders whose projects are not the product.
ASIDE: Final = re.compile(
    r"[._-].*|docs?|documentation|website|site|(ex|s)amples?|demos?|tests?|e2e|fixtures|fuzz"
    r"|bench(es|marks?)?|vendor|third[_-]?party|external|deps|node_modules|scripts|tools|templates?"
    r"|testdata|fuzzing|.*[_-]examples"
)
#: The files that mark a part of each language, and the endings of its source files.
_LANGUAGES: Final = {
    "Python": (r"pyproject\.toml|setup\.py|requirements\.txt|Pipfile", "py"),
    "JavaScript": (r"package\.json|deno\.jsonc?", "[cm]?[jt]sx?|vue|svelte"),
    "Rust": (r"Cargo\.toml", "rs"),
    "Go": (r"go\.(mod|work)", "go"),
    "Java": (r"pom\.xml|(build|settings)\.gradle(\.kts)?|build\.sbt", "java|kt|scala"),
    "C": (r"CMakeLists\.txt|meson\.build|configure\.ac", "c|cc|cpp"),
    "Ruby": ("Gemfile", "rb"),
    "PHP": (r"composer\.json", "php"),
    ".NET": (r"[^/]*\.(sln|[cf]sproj)", "[cf]s"),
    "Elixir": (r"mix\.exs", "ex"),
    "Swift": (r"Package\.swift", "swift"),
    "Dart": (r"pubspec\.yaml", "dart"),
}
#: A name without a slash matches in any folder.
_TESTS: Final = (
    *("tests", "test", "spec", "e2e", "__tests__", "__mocks__", "__snapshots__", "__fixtures__"),
    *("testdata", "fixtures", "test_*.py", "*_test.py", "tests.py", "conftest.py", "*_test.go"),
    *("*.test.*", "*.spec.*", "*.cy.*", "*.snap", "*.golden"),
)
_GENERATED: Final = re.compile(r"\.(d|min|gen|pb|config)\.|_pb2?\b|generated|migrations/|setup\.py")


class Part(NamedTuple):
    """The project of one *language* in a *folder*, which is empty for the root."""

    folder: str
    language: str

    def __str__(self) -> str:
        return f"{self.folder or '.'}/ ({self.language})"

    def has(self, path: str) -> bool:
        return not self.folder or f"{path}/".startswith(f"{self.folder}/")


def parts_of(files: Files) -> list[Part]:
    """Return the parts, each before those inside it."""
    return sorted(
        {
            Part(posixpath.dirname(path), language)
            for language, (marks, _) in _LANGUAGES.items()
            for path in files.matching(f"(.*/)?({marks})")
            if path.isprintable()
        }
    )


def manifests(files: Files) -> list[str]:
    return files.matching(f"(.*/)?({'|'.join(marks for marks, _ in _LANGUAGES.values())})")


def is_aside(folder: str) -> bool:
    return any(map(ASIDE.fullmatch, folder.lower().split("/")))


def sources(files: Files) -> Iterator[list[str]]:
    """Yield the handwritten source files of each part and of the main language, most first."""
    parts = parts_of(files)
    is_test = re.compile("|".join(map(_expression, _TESTS))).search
    found: dict[Part, list[str]] = {}
    for language, (_, endings) in _LANGUAGES.items():
        own = [part for part in reversed(parts) if part.language == language]
        for path in files.matching(rf".*\.({endings})"):
            # The folders of a package, such as com/example, say nothing.
            folder = f"/{posixpath.dirname(path)}/".partition("/src/")[0]
            if not (is_aside(folder) or is_test(path) or _GENERATED.search(path)):
                part = next((part for part in own if part.has(path)), Part("", language))
                found.setdefault(part, []).append(path)
    ordered = sorted(found, key=lambda part: -len(found[part]))
    yield from (found[part] for part in ordered if part in parts or part == ordered[0])


def patterns_of_tests(files: Files) -> tuple[str, ...]:
    """Return the patterns that cover the test files, fixtures and snapshots."""
    rest = set(files.modes)
    patterns = []
    for name in _TESTS:
        found = set(filter(re.compile(_expression(name)).search, rest))
        rest -= found
        if found and "." in name:
            patterns.append(name)
        elif found:
            # `**/test/**` would also match a script of that name, so few folders are listed.
            above = sorted({f"/{path}".partition(f"/{name}/")[0] for path in found})
            is_few = len(above) <= 3 and all(re.fullmatch(r"[\w./-]{0,80}", it) for it in above)
            patterns += [f"{it}/{name}/**"[1:] for it in (above if is_few else ["/**"])]
    return tuple(patterns)


def _expression(name: str) -> str:
    return "(?:^|/)" + re.escape(name).replace(r"\*", "[^/]*") + ("$" if "." in name else "/")
