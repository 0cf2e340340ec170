"""Proposing a set-up command, a check and hosts from a repository's files."""

from __future__ import annotations

import re
import shlex
import shutil
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

from attrs import evolve

from mesh.core.errors import Precondition
from mesh.worker.git.clones.committed_files import MAKEFILES, Files
from mesh.worker.git.clones.parts import ASIDE
from mesh.worker.sandbox.registries import SETS, registries_in
from mesh.worker.setup import javascript, python
from mesh.worker.setup.files import Proposal, host_set, hosts_in


def propose(files: Files) -> Proposal:
    """
    Return how to build the repository. Its `check` is empty if nothing was found.

    `make test` may assume an environment that its author has prepared by hand. So the survey,
    which prefers it, needs a language's own test command to fall back on.
    """
    found = _languages(files)
    if tested := [part for part in found if part.check]:
        return joined(tested)
    make = _make(files)
    folders = sorted({path.partition("/")[0] for path in files.modes if "/" in path})
    nested = [
        inside(folder, part)
        for folder in folders
        if folder.isprintable() and not ASIDE.fullmatch(folder.lower())
        for part in _languages(files.below(folder))
        if part.check
    ]
    if make is not None and not make.notes:
        return joined([*found, *(evolve(part, check=()) for part in nested), make])
    return joined(nested or [*found, *filter(None, [make])])


def without_covered_hosts(hosts: Sequence[str]) -> list[str]:
    """Return *hosts* without those that its sets already allow on this machine."""
    covered: set[str] = set()
    for name in set(hosts).intersection(SETS):
        # The trial run reports a package manager that is missing.
        with suppress(Precondition):
            covered.update(host for found in registries_in([name]) for host in found.hosts)
    return [host for host in hosts if host not in covered]


def _languages(files: Files) -> list[Proposal]:
    return [found for read in READERS.values() if (found := read(files)) is not None]


def joined(parts: Sequence[Proposal]) -> Proposal:
    def once(lists: Iterable[tuple[str, ...]]) -> tuple[str, ...]:
        return tuple(dict.fromkeys(item for items in lists for item in items))

    return Proposal(
        once(part.tools for part in parts),
        once(part.setup for part in parts),
        once(part.check for part in parts),
        once(part.hosts for part in parts),
        once(part.notes for part in parts),
    )


def inside(folder: str, part: Proposal) -> Proposal:
    def moved(commands: tuple[str, ...]) -> tuple[str, ...]:
        return (f"(cd {shlex.quote(folder)} && {' && '.join(commands)})",) if commands else ()

    return evolve(part, setup=moved(part.setup), check=moved(part.check)) if folder else part


def _cargo(files: Files) -> Proposal | None:
    if "Cargo.toml" not in files:
        return None
    words = ["cargo test"]
    # In a workspace with a root package, plain `cargo test` tests only that package.
    words += ["--workspace"] if "workspace" in files.document("Cargo.toml") else []
    words += ["--locked"] if "Cargo.lock" in files else []
    # Cargo can name its registry only after it has used it.
    if "Cargo.lock" in files:
        has_dependencies = "source = " in files.text("Cargo.lock")
    else:
        pattern = re.compile(r"(?m)dependencies\.|dependencies\]\s*(?:#.*\s*)*^\w")
        has_dependencies = any(
            pattern.search(files.text(p)) for p in files.matching(".*Cargo.toml")
        )
    hosts = (host_set("Cargo"), *hosts_in(files, r'source = "(?=git\+)', "Cargo.lock"))
    return Proposal(("Cargo",), (), (" ".join(words),), hosts if has_dependencies else ())


def _go(files: Files) -> Proposal | None:
    if "go.work" in files:
        # In a workspace, `./...` covers one module at most.
        packages = "$(go list -m -f '{{.Path}}/...')"
    elif "go.mod" in files:
        packages = "./..."
    else:
        return None
    return Proposal(("Go",), (), (f"go test {packages}",), (host_set("Go"),))


def _java(files: Files) -> Proposal | None:
    if "pom.xml" in files:
        settings = ".mvn/wrapper/maven-wrapper.properties"
        program = _wrapper(files, "mvnw", settings) or "mvn"
        # A module may need the packaged files of another.
        goal = "package" if "<module>" in files.text("pom.xml") else "test"
        before = r"<(?:pluginR|r)epository>(?:(?!</\w*epository>)[\s\S])*?<url>\s*"
        text = re.sub(r"(?s)<(distributionManagement)>.*?</\1>", "", files.text("pom.xml"))
        named = hosts_in(evolve(files, read=lambda _: text), before, "pom.xml")
        tool = "Maven"
        check = f"{program} --batch-mode {goal}"
        hosts = [host_set("Maven"), *named]
    elif scripts := files.matching(r"(build|settings)\.gradle(\.kts)?"):
        settings = "gradle/wrapper/gradle-wrapper.properties"
        jar = settings.replace(".properties", ".jar")
        program = _wrapper(files, "gradlew", settings, jar) or "gradle"
        # Only Maven can name the default repository; without it, the trial run does.
        has_repositories = any("repositories" in files.text(path) for path in scripts)
        hosts = [host_set("Gradle")] if has_repositories and shutil.which("mvn") else []
        hosts += hosts_in(files, r"""\bmaven\s*[({]\s*(?:url\W+(?:uri\W+)?|["'])""", *scripts)
        tool = "Gradle"
        check = f"{program} --no-daemon test"
    else:
        return None
    if check.startswith(("./", "sh ")):
        hosts += hosts_in(files, r"^(?:distribution|wrapper)Url *= *", settings)
    return Proposal((tool,), (), (check,), tuple(hosts))


def _cmake(files: Files) -> Proposal | None:
    text = files.text("CMakeLists.txt").lower()
    if not ("project" in text and re.search(r"enable_testing|include *\( *ctest", text)):
        return None
    test = "ctest --test-dir build --output-on-failure --no-tests=error"
    return Proposal(("CMake",), (), ("cmake -S . -B build", "cmake --build build", test))


def _wrapper(files: Files, script: str, *needs: str) -> str | None:
    """Return the command for a build tool's wrapper, unless it is incomplete or has CRLF."""
    if not all(name in files for name in (script, *needs)) or "\r\n" in files.text(script):
        return None
    return f"./{script}" if files.is_executable(script) else f"sh {script}"


def _make(files: Files) -> Proposal | None:
    if (name := next((name for name in MAKEFILES if name in files), None)) is None:
        return None
    rules = re.findall(r"(?m)^([\w./ -]+?) *::?(?![:=])", files.text(name))
    targets = {target for rule in rules for target in rule.split()}
    for target in filter(targets.__contains__, ("test", "check", "tests")):
        return Proposal(("make",), (), (f"make {target}",))
    return Proposal(
        ("make",), (), ("make",), (), (f"{name} has no test target: `make` only builds",)
    )


#: By the languages of `parts`.
READERS: Final = {
    "Python": python.propose,
    "JavaScript": javascript.propose,
    "Rust": _cargo,
    "Go": _go,
    "Java": _java,
    "C": _cmake,
}
