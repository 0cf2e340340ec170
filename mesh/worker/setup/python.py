"""Proposals for Python projects: uv, Poetry and pip."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from typing import Any, Final

from mesh.worker.git.clones.committed_files import Files, table
from mesh.worker.setup.files import Proposal, host_set, hosts_in

_TEST_FILE: Final = r"(?:[^.][^/]*/)*(?:test_[^/]*|[^/]*_test|tests?)\.py"
#: What projects call the dependencies of their tests, the narrowest first.
_GROUPS: Final = ("test", "tests", "testing", "dev", "develop", "development")
_REQUIREMENTS: Final = ("requirements-{}.txt", "requirements_{}.txt", "requirements/{}.txt")
_REQUIREMENTS_TOO: Final = ("{}-requirements.txt", "{}_requirements.txt", "{}/requirements.txt")
_PYTEST_SETTINGS: Final = ("pyproject.toml", "setup.cfg", "setup.py", "tox.ini")
_PYTEST: Final = "python -m pytest"
#: Test files that are read to tell their framework. A guess.
_SAMPLES_MAX: Final = 10
#: Where lock files and requirements name an index, a file or a git server.
_SOURCE: Final = r'\b(?:url|registry|git) = "|^[^#\n]*?(?:index-url[ =]|-i |@ |(?=git\+))'


def propose(files: Files) -> Proposal | None:
    project = files.document("pyproject.toml")
    tools = table(project, "tool")
    requirements = _requirements(files)
    if "uv.lock" in files or ("uv" in tools and "poetry.lock" not in files):
        tool = "uv"
        build = _uv
    elif "poetry.lock" in files or "poetry" in tools:
        tool = "Poetry"
        build = _poetry
    elif requirements or _is_package(files, project) or files.matching(r"(tests?/)?test_\w+\.py"):
        tool = "pip"
        build = _pip
    else:
        return None
    setup, check = build(files, project, _runner(files, requirements))
    hosts = hosts_in(files, _SOURCE, "uv.lock", "poetry.lock", *requirements)
    return Proposal((tool,), setup, check, (host_set(tool), *hosts))


_Commands = tuple[tuple[str, ...], tuple[str, ...]]


def _uv(files: Files, project: Mapping[str, Any], runner: str | None) -> _Commands:
    # With --locked, a user's own index would make every lock file look outdated.
    words = ["uv", "sync", *(["--frozen"] if "uv.lock" in files else [])]
    if "workspace" in table(project, "tool", "uv"):
        words.append("--all-packages")
    if (group := _for_tests(table(project, "dependency-groups"))) not in {None, "dev"}:
        words += ["--group", str(group)]
    if extra := _for_tests(table(project, "project", "optional-dependencies")):
        words += ["--extra", extra]
    is_missing = runner == _PYTEST and not _has_pytest(files, "pyproject.toml", "uv.lock")
    with_pytest = " --with pytest" if is_missing else ""
    run = f"uv run --no-sync{with_pytest} {runner}"
    return (shlex.join(words),), (run,) if runner else ()


def _poetry(files: Files, project: Mapping[str, Any], runner: str | None) -> _Commands:
    words = ["poetry", "install"]
    groups = table(project, "tool", "poetry", "group")
    group = _for_tests({**groups, **table(project, "dependency-groups")})
    if group and table(groups, group).get("optional"):
        words += ["--with", group]
    extras = table(project, "project", "optional-dependencies")
    if extra := _for_tests(extras or table(project, "tool", "poetry", "extras")):
        words += ["--extras", extra]
    # Otherwise each worktree would leave an environment in the cache.
    setup = [f"POETRY_VIRTUALENVS_IN_PROJECT=true {shlex.join(words)}"]
    if runner == _PYTEST and not _has_pytest(files, "pyproject.toml", "poetry.lock"):
        setup.append("poetry run pip install pytest")
    return tuple(setup), (f"poetry run {runner}",) if runner else ()


def _pip(files: Files, project: Mapping[str, Any], runner: str | None) -> _Commands:
    requirements = _requirements(files)
    # Apart from the rest, since a file with hashes allows no other requirement.
    installs = [[word for name in requirements for word in ("-r", name)], []]
    if _is_package(files, project):
        extras = table(project, "project", "optional-dependencies")
        extra = _for_tests(extras or _legacy_extras(files))
        installs[1] += ["-e", f".[{extra}]" if extra else "."]
    if group := _for_tests(table(project, "dependency-groups")):
        installs[1] += ["--group", group]
        installs.insert(0, ["pip>=25.1"])
    if runner == _PYTEST and not _has_pytest(files, *requirements):
        installs[-1].append("pytest")
    setup = [f".venv/bin/pip install {shlex.join(words)}" for words in installs if words]
    # Tests may start the project's own commands, which must then be on PATH.
    check = (". .venv/bin/activate", runner) if runner else ()
    return ("python3 -m venv .venv", *setup), check


def _is_package(files: Files, project: Mapping[str, Any]) -> bool:
    """Whether pip can install it. A `pyproject.toml` may hold only the settings of tools."""
    has_metadata = "[metadata]" in files.text("setup.cfg") and "build-system" in project
    return "project" in project or "setup.py" in files or has_metadata


def _requirements(files: Files) -> list[str]:
    forms = (*_REQUIREMENTS, *_REQUIREMENTS_TOO)
    for_tests = [
        name for group in _GROUPS for form in forms if (name := form.format(group)) in files
    ]
    return [name for name in ("requirements.txt", *for_tests[:1]) if name in files]


def _legacy_extras(files: Files) -> dict[str, str]:
    """Return the extras for tests that `setup.py` or `setup.cfg` seems to have."""
    text = f"{files.text('setup.py')}\n{files.text('setup.cfg')}".partition("extras_require")[2]
    return {n: "" for n in _GROUPS if re.search(rf"(?m)^{n} *=|[\"']{n}[\"'] *:", text)}


def _for_tests(groups: Mapping[str, Any]) -> str | None:
    """Return the group that the tests need: one with pytest, or else one with a telling name."""
    named = [name for name in _GROUPS if name in groups]
    with_pytest = [name for name in (*named, *groups) if "pytest" in str(groups[name])]
    return next((name for name in (*with_pytest, *named) if re.fullmatch(r"\w[\w.-]*", name)), None)


def _has_pytest(files: Files, *paths: str) -> bool:
    """Whether one of the files requires pytest, as opposed to configuring it."""
    return any(re.search(r"""(?m)(?:^|["'])pytest\b(?!\.)""", files.text(path)) for path in paths)


def _runner(files: Files, requirements: list[str]) -> str | None:
    """Return the command that runs the tests; None if there are none."""
    tests = files.matching(_TEST_FILE)
    is_configured = files.matching(r"pytest\.(ini|toml)|(tests?/)?conftest\.py")
    if is_configured or any("pytest" in files.text(n) for n in (*_PYTEST_SETTINGS, *requirements)):
        return _PYTEST if tests or is_configured else None
    if not tests:
        return None
    if "manage.py" in files:
        return "python manage.py test"
    # unittest passes when it finds no test, so it is proposed only where it will find them all.
    folder = tests[0].rpartition("/")[0]
    is_flat = all(re.fullmatch(f"{re.escape(folder)}/?test[^/]*", path) for path in tests)
    if is_flat and all("TestCase" in files.text(path) for path in tests[:_SAMPLES_MAX]):
        start = f" -s {shlex.quote(folder)}" if folder else ""
        top = " -t ." if f"{folder}/__init__.py" in files else ""
        return f"python -m unittest discover{start}{top}"
    return f"{_PYTEST} {tests[0]}" if tests in (["test.py"], ["tests.py"]) else _PYTEST
