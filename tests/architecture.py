"""
Architecture rules, as functions from source text to violations.

`test_architecture.py` runs them over every file. The layers are checked by import-linter instead.
Nothing here imports the code under test, because a module that breaks a rule may not import.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Collection, Iterator, Mapping
from functools import cache, lru_cache
from pathlib import Path

from attrs import frozen

# Packages that do no I/O, read no clock and create no randomness.
PURE_PACKAGES = (
    "crdt",
    "capability",
    "mesh.core",
    "mesh.runs",
    "mesh.worker.queue",
    "mesh.worknode",
    "mesh.channel",
    "mesh.replica",
    "mesh.gossip",
    "mesh.swarm",
    "mesh.consensus",
    "mesh.triggers",
    "mesh.transfer",
    "mesh.engine",
)
SIMULATIONS = "simulations"
PACKAGES = ("crdt", "capability", "mesh", "cli", "simulations")
PROJECT = (*PACKAGES, "tests")

# Modules that read a clock, create randomness or do I/O. A state machine needs nothing of `os`.
# fmt: off
IMPURE_MODULES = frozenset({
    "anyio", "asyncio", "concurrent", "multiprocessing", "signal", "subprocess", "threading",
    "trio", "http", "httpx", "requests", "select", "selectors", "socket", "ssl", "urllib.request",
    "zeroconf", "fileinput", "glob", "logging", "os", "pathlib", "shutil", "sqlite3",
    "tempfile", "cryptography", "secrets", "time", "uuid",
    "click", "hypercorn", "rich", "starlette",
})
# fmt: on
IMPURE_CALLS = frozenset({"open", "io.open", "input", "print", "breakpoint", "__import__"})
CLOCKS = frozenset(
    {
        "datetime.datetime.now",
        "datetime.datetime.today",
        "datetime.datetime.utcnow",
        "datetime.date.today",
    }
)
NACL_PACKAGES = ("capability", "mesh.channel")
KEY_SOURCES = re.compile(
    r"\b(SigningKey|PrivateKey)\.generate$"
    r"|^nacl\.(.*\.)?(random|randombytes\w*|crypto_(sign|box|kx)_keypair)$"
)

# A client command must start in under 100 ms, so it may import these only on demand.
HEAVY_FOR_CLIENTS = frozenset({"hypercorn", "rich", "starlette", "trio", "zeroconf"})
# Importing these takes a fifth of a node's start-up, and most nodes never use them.
SERVERS = frozenset({"hypercorn", "starlette"})
NEVER_IN_SIMULATIONS = frozenset({"trio", "anyio", "asyncio"})

FUNCTION_LINES_MAX = 60

# Bracketed letters keep this pattern from matching this file.
UNFILED = re.compile(r"\b(?:TO[D]O|FIXM[E])\b(?!\s*\(?#\d+)")
DATA_SUFFIXES = frozenset({".json", ".jsonl", ".sql", ".csv", ".txt"})


@frozen(eq=False)
class Module:
    """One source file and its import *name*. Hashed by identity, so results can be cached."""

    name: str
    source: str
    is_package: bool = False

    @property
    def tree(self) -> ast.Module:
        return _parse(self.source)


# The trees of all modules are millions of objects, which every garbage collection would visit.
@lru_cache(maxsize=1)
def _parse(source: str) -> ast.Module:
    return ast.parse(source)


@frozen
class Import:
    """`from base import name`, or `import base` where *name* is empty."""

    line: int
    base: str
    name: str
    at_top: bool

    @property
    def target(self) -> str:
        return f"{self.base}.{self.name}" if self.name not in {"", "*"} else self.base


def modules_of(root: Path, packages: Collection[str] = PROJECT) -> dict[str, Module]:
    """Return all modules of *packages* under *root*, committed or not."""
    found = {}
    for package in packages:
        for path in sorted((root / package).rglob("*.py")):
            parts = path.relative_to(root).with_suffix("").parts
            is_package = parts[-1] == "__init__"
            name = ".".join(parts[:-1] if is_package else parts)
            source = path.read_text(encoding="utf-8")
            found[name] = Module(name, source, is_package=is_package)
    return found


def is_under(name: str, package: str) -> bool:
    return name == package or name.startswith(package + ".")


def _statements(body: list[ast.stmt], *, at_top: bool) -> Iterator[tuple[ast.stmt, bool]]:
    for statement in body:
        yield statement, at_top
        runs = at_top and not isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef)
        typing_only = isinstance(statement, ast.If) and "TYPE_CHECKING" in ast.dump(statement.test)
        for field in ("body", "orelse", "finalbody"):
            inner_runs = runs and not (typing_only and field == "body")
            yield from _statements(getattr(statement, field, []), at_top=inner_runs)
        for inner in (*getattr(statement, "handlers", ()), *getattr(statement, "cases", ())):
            yield from _statements(inner.body, at_top=runs)


@cache
def imports_of(module: Module) -> tuple[Import, ...]:
    """Return every import in the module; `at_top` marks those that run when it loads."""
    return tuple(_imports_of(module))


def _imports_of(module: Module) -> Iterator[Import]:
    for statement, at_top in _statements(module.tree.body, at_top=True):
        if isinstance(statement, ast.Import):
            for alias in statement.names:
                yield Import(statement.lineno, alias.name, "", at_top)
        elif isinstance(statement, ast.ImportFrom):
            base = statement.module or ""
            if statement.level:
                parts = module.name.split(".")
                kept = len(parts) - statement.level + module.is_package
                base = ".".join([*parts[:kept], *([base] if base else [])])
            for alias in statement.names:
                yield Import(statement.lineno, base, alias.name, at_top)


def is_pure(name: str) -> bool:
    return any(is_under(name, package) for package in PURE_PACKAGES)


def _aliases(module: Module) -> dict[str, str]:
    names = {}
    for node in ast.walk(module.tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                root = alias.name.split(".")[0]
                names[alias.asname or root] = alias.name if alias.asname else root
        elif isinstance(node, ast.ImportFrom) and not node.level:
            for alias in node.names:
                names[alias.asname or alias.name] = f"{node.module}.{alias.name}"
    return names


def _qualified(node: ast.AST, aliases: Mapping[str, str]) -> str:
    """Return the dotted name of *node*; a name that no import bound is marked as local."""
    if isinstance(node, ast.Name):
        return aliases.get(node.id, f"local {node.id}")
    if isinstance(node, ast.Attribute):
        return f"{_qualified(node.value, aliases)}.{node.attr}"
    return "?"


def _impure_name(name: str) -> str | None:
    if name in CLOCKS:
        return f"reads a clock: {name}"
    if KEY_SOURCES.search(name):
        return f"creates a key or randomness: {name}"
    if name.startswith("random.") and name.split(".")[1] != "Random":
        return f"global randomness: {name}"
    return None


def _impure_node(node: ast.AST, aliases: Mapping[str, str]) -> str | None:
    match node:
        case ast.AsyncFunctionDef() | ast.Await() | ast.AsyncFor() | ast.AsyncWith():
            return "awaits: a machine never waits"
        case ast.Name() | ast.Attribute():
            return _impure_name(_qualified(node, aliases))
        case ast.Call(func=function):
            name = _qualified(function, aliases).removeprefix("local ")
            if name in IMPURE_CALLS:
                return f"touches the world: {name}()"
            return f"creates randomness: {name}()" if name == "random.Random" else None
        case ast.keyword(arg="factory" | "default_factory", value=value):
            name = _qualified(value, aliases)
            return f"creates randomness: factory={name}" if name == "random.Random" else None
    return None


def purity_violations(module: Module) -> list[str]:
    found = set()
    for item in imports_of(module):
        if any(is_under(item.target, banned) for banned in IMPURE_MODULES):
            found.add((item.line, f"imports {item.target}"))
        elif (reason := _impure_name(item.target)) is not None:
            found.add((item.line, reason))
        if is_under(item.base, "nacl") and not any(is_under(module.name, p) for p in NACL_PACKAGES):
            found.add((item.line, f"imports {item.target}: only {' and '.join(NACL_PACKAGES)} may"))
    aliases = _aliases(module)
    for node in ast.walk(module.tree):
        if (reason := _impure_node(node, aliases)) is not None:
            found.add((getattr(node, "lineno", 0), reason))
    return [f"{module.name}:{line}: {reason}" for line, reason in sorted(found)]


def _code_length(function: ast.FunctionDef | ast.AsyncFunctionDef, lines: list[str]) -> int:
    """Count a function's lines without its docstring and comments, so that explaining is free."""
    numbers = set(range(function.lineno, function.end_lineno + 1))
    if ast.get_docstring(function) is not None:
        docstring = function.body[0]
        numbers -= set(range(docstring.lineno, docstring.end_lineno + 1))
    return sum(not lines[number - 1].lstrip().startswith("#") for number in numbers)


def size_violations(module: Module) -> list[str]:
    found = []
    lines = module.source.split("\n")
    for node, _ in _statements(module.tree.body, at_top=True):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            length = _code_length(node, lines)
            if length > FUNCTION_LINES_MAX:
                found.append(f"{module.name}:{node.lineno}: {node.name} has {length} lines")
    return found


@cache
def _binds(module: Module, name: str) -> bool:
    if name not in module.source:
        return False
    for statement, at_top in _statements(module.tree.body, at_top=True):
        if not at_top:
            continue
        if getattr(statement, "name", None) == name:
            return True
        if isinstance(statement, ast.Import | ast.ImportFrom):
            bound = [alias.asname or alias.name.split(".")[0] for alias in statement.names]
            if name in bound:
                return True
        elif any(isinstance(n, ast.Name) and n.id == name for n in ast.walk(statement)):
            return True
    return False


def _loads(item: Import, modules: Mapping[str, Module]) -> Iterator[tuple[str, bool]]:
    """Yield what one import loads: (module, whether it belongs to the project)."""
    if item.base.split(".")[0] not in PROJECT:
        yield item.base.split(".")[0], False
        return
    parts = item.target.split(".")
    for end in range(1, len(parts) + 1):
        if (name := ".".join(parts[:end])) in modules:
            yield name, True
    package = modules.get(item.base)
    is_name = item.name not in {"", "*"} and item.target not in modules
    if package and is_name and _binds(package, "__getattr__") and not _binds(package, item.name):
        # Importing a name from a lazy package at import time defeats its laziness.
        yield f"{item.target} (lazy)", False


def heavy_at_import(start: str, modules: Mapping[str, Module], heavy: Collection[str]) -> list[str]:
    """Return the import chains from *start* to a *heavy* module or a forced lazy name."""
    found = []
    chains: dict[str, tuple[str, ...]] = {start: (start,)}
    waiting = [start]
    while waiting:
        name = waiting.pop()
        for item in imports_of(modules[name]):
            for loaded, is_ours in _loads(item, modules) if item.at_top else ():
                if is_ours and loaded not in chains:
                    chains[loaded] = (*chains[name], loaded)
                    waiting.append(loaded)
                elif not is_ours and (loaded in heavy or loaded.endswith("(lazy)")):
                    found.append(" → ".join((*chains[name], loaded)))
    return sorted(found)


def word_violations(path: str, text: str) -> list[str]:
    """Return the lines that name unfiled future work."""
    if Path(path).suffix in DATA_SUFFIXES:
        return []
    numbers = (text.count("\n", 0, match.start()) + 1 for match in UNFILED.finditer(text))
    return [f"{path}:{it}: something left to do needs the number of an issue" for it in numbers]
