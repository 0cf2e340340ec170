"""The lines of a change that skip a test, or that suppress a finding of a linter or of coverage."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple

from mesh.worker.git.branches.evidence import PATCH_OPTIONS
from mesh.worker.git.clones.repository import Repository

_SKIP: Final = re.compile(
    # Python
    r"(?:@|\b(?:unittest|pytest|mark)\.)(?:skip|xfail|importorskip|expectedFailure)|\b[sS]kipTest\b"
    r"|\b__test__ *= *False|\bcollect_ignore|--deselect\b"
    # JavaScript, where `only` skips all other tests
    r"|\b(?:it|test|describe|context|suite|this|t)(?:\.\w+)?\.(?:skip|skipIf|only|todo|fixme"
    r"|fails|failing)\b|^(?:x(?:it|test|describe|context)|fit|fdescribe)[ (]+[\"'`]"
    r"|\b(?:skip|todo): *(?:true|[\"'])"
    # Ruby, Go, Rust, Java, PHP, .NET and C++
    r"|^(?:skip|pending)(?:$|[ (]+[\"'])|\.Skip(?:f|Now)\(|\b[tb]\.Skip\(|^//go:build ignore"
    r"|#\[ignore\b|@(?:Disabled|Ignore\b)|markTest(?:Skipped|Incomplete)|\(Skip *=|\[Ignore\b"
    r"|GTEST_SKIP|, *DISABLED_"
)
_SUPPRESSION: Final = re.compile(
    r"\b(?:noqa|nosec|nolint|NOLINT|nocov|ts-(?:ignore|nocheck|expect-error)|SuppressWarnings)"
    r"|\b(?:type|mypy|pyright|ty|\w*lint|biome|prettier|istanbul|[cv]8|rubocop|phpcs|phpstan|psalm"
    r"|shellcheck|warning)[: -] ?(?:ignore|disable|suppress)|pragma: no cover|#!?\[allow\("
)
_PROSE: Final = (".md", ".rst", ".txt")
#: A longer line is generated.
_LINE_CHARACTERS_MAX: Final = 500


class Marker(NamedTuple):
    """A *line* that is a skip, or else a suppression."""

    path: str
    line: str
    is_skip: bool


def added(repository: Repository, before: str, after: str) -> list[Marker]:
    options = ("-c", "core.quotePath=false", *PATCH_OPTIONS, "--unified=0")
    return list(in_patch(repository.git(*options, before, after)))


def in_patch(patch: str) -> Iterator[Marker]:
    """Yield the markers that *patch* adds. A change of indentation alone adds none."""
    for file in patch.split("\ndiff --git "):
        header, *hunks = file.split("\n@@ ")
        path = header.partition("\n+++ ")[2].strip('\t"').removeprefix("b/")
        for hunk in () if path.endswith(_PROSE) else hunks:
            lines = [line for line in hunk.split("\n")[1:] if len(line) <= _LINE_CHARACTERS_MAX]
            new, old = (Counter(it[1:].strip() for it in lines if it[:1] == sign) for sign in "+-")
            for line in (new - old).elements():
                if (is_skip := bool(_SKIP.search(line))) or _SUPPRESSION.search(line):
                    yield Marker(path, line, is_skip)


def after_failure(repository: Repository, before: str, after: str, failed: str | None) -> list[str]:
    """
    Return the files in which a change has gained a skip since its commit that *failed* the check.

    If this clone lacks that commit, every skip of the change counts.
    """
    if failed is None:
        return []
    skips = {marker for marker in added(repository, before, after) if marker.is_skip}
    if skips and repository.has(failed):
        skips.intersection_update(added(repository, failed, after))
    return sorted({marker.path for marker in skips})
