"""
Code measurements for gates, the checks that a task must pass before it is completed.

Each failure is a sentence that names its function or file. Functions are found by `lizard`, which
parses about thirty languages. Coverage is read from an lcov report, which the tools of most
languages can write.
"""

from __future__ import annotations

import ast
import re
import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from attrs import evolve, frozen

from mesh.core.errors import Precondition
from mesh.worker.shell import Shell, ShellResult, mask

#: The final lines of a failing command's output that its finding includes.
_LINES: Final = 20
#: Markers that show that the line above a function is a comment, in C-like and other languages.
_COMMENTS: Final = ("*/", "//", "///", "#", "--")
#: The paths of tests, by the conventions of the common languages.
_TEST: Final = re.compile(
    r"(^|/)(tests?|specs?|__tests__|testing)/"
    r"|(^|/)(test_[^/]*|conftest\.py|tests?\.\w+)$"
    r"|([._](test|spec)|[a-z0-9]Tests?)\.\w+$"
)


@frozen
class Function:
    """A function's location and cyclomatic complexity."""

    file: str
    name: str
    first: int
    last: int
    complexity: int

    def __str__(self) -> str:
        return f"{self.name} ({self.file}:{self.first})"


def functions_of(top: Path, files: Iterable[str]) -> list[Function]:
    """
    Return the functions in the source *files*, with their line ranges and complexity.

    Raises Precondition if the `lizard` package is not installed.
    """
    try:
        import lizard  # noqa: PLC0415 - an extra, and only for gates
    except ImportError:
        raise Precondition(
            "measuring functions needs the package lizard, which is not installed",
            hint="install it: pipx inject worknode-mesh lizard",
        ) from None
    found = []
    for file in files:
        # File names come from the mesh, and could point outside the folder.
        is_inside = (top / file).resolve().is_relative_to(top.resolve())
        if not is_inside or not (top / file).is_file() or lizard.get_reader_for(file) is None:
            continue
        code = (top / file).read_text(encoding="utf-8", errors="replace")
        found += [
            Function(
                file,
                function.name,
                function.start_line,
                function.end_line,
                function.cyclomatic_complexity,
            )
            for function in lizard.analyze_file.analyze_source_code(file, code).function_list
        ]
    return sorted(found, key=lambda function: (function.file, function.first))


def findings(
    top: Path, gates: Sequence[Mapping[str, Any]], files: list[str], shell: Shell
) -> Iterator[str]:
    """
    Run *gates* on *files* below *top*; yield a message for each failure.

    Each message starts with the name of its gate.
    """
    # Run all commands first: one may write the report that another gate reads.
    for gate in gates:
        if gate.get("run"):
            yield from (
                f"{gate['name']}: {finding}" for finding in _run(top, str(gate["run"]), shell)
            )
    for gate in gates:
        yield from (f"{gate['name']}: {finding}" for finding in _measured(top, gate, files))


def is_measured(gate: Mapping[str, Any]) -> bool:
    """Whether a gate limits coverage, complexity, length or missing docs."""
    return not {"coverage", "complexity", "lines", "documented"}.isdisjoint(gate)


def _measured(top: Path, gate: Mapping[str, Any], files: list[str]) -> Iterator[str]:
    if not is_measured(gate):
        return
    functions = functions_of(top, files)
    for function in functions:
        if function.complexity > gate.get("complexity", function.complexity):
            limit = gate["complexity"]
            yield f"{function} has a complexity of {function.complexity}; the limit is {limit}"
        length = function.last - function.first + 1
        if length > gate.get("lines", length):
            yield f"{function} has {length} lines; the limit is {gate['lines']}"
    if gate.get("documented"):
        yield from _undocumented(top, functions)
    if gate.get("coverage"):
        report = top / str(gate.get("report"))
        yield from _uncovered(top, report, int(gate["coverage"]), functions)


def _run(top: Path, command: str, shell: Shell) -> Iterator[str]:
    """Run a command without a shell; if it fails, yield the end of its output."""
    try:
        result = shell.run(shlex.split(command), top, starts=True)
    except (OSError, ValueError, IndexError) as error:
        yield mask(f"`{command}` cannot be run: {error}")
        return
    if result.has_failed:
        is_start = result.command == shell.services.start
        yield failure(result if is_start else evolve(result, command=command))


def failure(result: ShellResult) -> str:
    """Return the finding for a command that failed."""
    last = " / ".join(result.output.strip().splitlines()[-_LINES:])[-2_000:]
    ending = result.ending if result.code is None else f"failed ({result.code})"
    return f"`{mask(result.command)}` {ending}: {last}"


def _undocumented(top: Path, functions: list[Function]) -> Iterator[str]:
    """Yield public functions with no docstring, or in other languages no comment above."""
    by_file: defaultdict[str, list[Function]] = defaultdict(list)
    for function in functions:
        by_file[function.file].append(function)
    for file, members in by_file.items():
        code = (top / file).read_text(encoding="utf-8", errors="replace")
        documented = _docstrings(code) if file.endswith(".py") else _commented(code, members)
        for function in members:
            is_public = not function.name.rpartition(".")[2].rpartition("::")[2].startswith("_")
            if is_public and function.first not in documented:
                yield f"{function} is not documented"


def _docstrings(code: str) -> set[int]:
    """Return the first lines of Python functions that have a docstring or are nested."""
    try:
        tree = ast.parse(code)
    except SyntaxError:
        return set()
    found = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            inner = (child for child in ast.walk(node) if child is not node)
            found |= {child.lineno for child in inner if isinstance(child, type(node))}
            if ast.get_docstring(node):
                found.add(node.lineno)
    return found


def _commented(code: str, functions: list[Function]) -> set[int]:
    lines = [line.strip() for line in code.splitlines()]
    above = {
        function.first: lines[function.first - 2] if function.first > 1 else ""
        for function in functions
    }
    return {
        first
        for first, line in above.items()
        if line.startswith(_COMMENTS) or line.endswith(_COMMENTS[0])
    }


def _uncovered(top: Path, report: Path, percent: int, functions: list[Function]) -> Iterator[str]:
    """Yield the functions that no test runs, and the files whose coverage is too low."""
    if not report.is_file():
        yield f"there is no coverage report at {report.relative_to(top)}"
        return
    covered = read_lcov(report.read_text(encoding="utf-8", errors="replace"), top)
    by_file: defaultdict[str, list[Function]] = defaultdict(list)
    for function in functions:
        by_file[function.file].append(function)
    for file, members in by_file.items():
        hits = covered.get(file)
        if hits is None:
            if _should_be_measured(file, covered):
                yield f"{file} is not in {report.name}: no test loads it"
            continue
        for function in members:
            inside = [
                count for line, count in hits.items() if function.first < line <= function.last
            ]
            if inside and not any(inside):
                yield f"{function} is not covered: no test runs it"
        share = 100 * sum(map(bool, hits.values())) / len(hits) if hits else 100
        if share < percent:
            yield f"{file}: {share:.0f} % of the lines are covered; the minimum is {percent} %"


def _should_be_measured(file: str, reported: Iterable[str]) -> bool:
    """
    Return whether a coverage report lacks *file* by fault, and not by its configuration.

    Reports usually leave out the tests, and all top-level folders but the product's. One that
    measures no product code at all excuses nothing but tests.
    """
    folders = {Path(name).parts[:-1][:1] for name in reported if not _TEST.search(name)}
    folders = {folder for folder in folders if folder[:1] not in {("/",), ("..",)}}
    folder = Path(file).parts[:-1][:1]
    return not _TEST.search(file) and (not folders or () in folders or folder in folders)


def read_lcov(text: str, top: Path) -> dict[str, dict[int, int]]:
    """Parse an lcov report into execution counts by file and line."""
    found: defaultdict[str, dict[int, int]] = defaultdict(dict)
    file = ""
    for line in text.splitlines():
        tag, _, value = line.partition(":")
        if tag == "SF":
            path = Path(value)
            top = top.resolve()
            path = path.resolve() if path.is_absolute() else path
            is_inside = path.is_absolute() and path.is_relative_to(top)
            file = (path.relative_to(top) if is_inside else path).as_posix()
            found[file]
        elif tag == "DA":
            number, _, count = value.partition(",")
            if number.isdecimal() and (count := count.partition(",")[0]).isdecimal():
                lines = found[file]
                lines[int(number)] = lines.get(int(number), 0) + int(count)
    return dict(found)
