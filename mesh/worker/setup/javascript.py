"""Proposals for JavaScript projects: npm, pnpm and Yarn."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from mesh.worker.git.clones.committed_files import Files, table
from mesh.worker.setup.files import Proposal, host_set, hosts_in

#: Of several, the first decides: npm's is the one that gets committed by mistake.
_LOCKS: Final = {
    "pnpm-lock.yaml": "pnpm",
    "yarn.lock": "yarn",
    "bun.lock": "bun",
    "bun.lockb": "bun",
    "npm-shrinkwrap.json": "npm",
    "package-lock.json": "npm",
}
_NAMES: Final = {"npm": "npm", "pnpm": "pnpm", "yarn": "Yarn"}
#: Scripts that run the tests, the usual one first.
_TESTS: Final = ("test", "test:ci", "test:run", "test:unit")
#: The script that `npm init` writes, and scripts that never end.
_USELESS: Final = re.compile(
    r"no test specified|--watch(?:All)?(?![\w=-])|\bvitest (?:watch|dev)\b"
)
_SOURCE: Final = (
    r'"resolved": "|^ +resolved "|tarball: |^[^#;\n]*(?:registry *=|RegistryServer:) *"?'
)
#: Test files that are searched for imports of built files. A guess.
_SAMPLES_MAX: Final = 5


def propose(files: Files) -> Proposal | None:
    if "package.json" not in files:
        return None
    package = files.document("package.json")
    manager, version = _manager(files, package)
    if manager not in _NAMES:
        return Proposal(notes=(f"no commands are known for the package manager {manager}",))
    locks = [name for name in _LOCKS if name in files]
    notes = [
        f"{name} is not used, since this seems to be a project of {manager}"
        for name in locks
        if _LOCKS[name] != manager
    ]
    locks = [name for name in locks if _LOCKS[name] == manager]
    is_modern = manager == "yarn" and (
        not version.startswith("1.")
        if version
        else ".yarnrc.yml" in files or "__metadata:" in files.text("yarn.lock")
    )
    # pnpm and Yarn download the version of themselves that a project pins from npm's registry.
    sets = dict.fromkeys((host_set(_NAMES[manager]), host_set("npm")))
    hosts = (*sets, *hosts_in(files, _SOURCE, *locks, ".npmrc", ".yarnrc.yml"))
    setup = _install(manager, is_locked=bool(locks), is_modern=is_modern)
    check = _check(files, package, manager, is_modern=is_modern)
    return Proposal((_NAMES[manager],), (setup,), check, hosts, tuple(notes))


def _manager(files: Files, package: Mapping[str, Any]) -> tuple[str, str]:
    """Return the package manager, and its version if the project pins one."""
    if pinned := re.match(r"\^?([a-z]+)@\D?([\d.]*)", str(package.get("packageManager"))):
        return pinned[1], pinned[2]
    named = table(package, "devEngines", "packageManager").get("name")
    if isinstance(named, str) and named in _NAMES:
        return named, ""
    signs = {**_LOCKS, "pnpm-workspace.yaml": "pnpm", ".yarnrc.yml": "yarn"}
    return next((manager for name, manager in signs.items() if name in files), "npm"), ""


def _install(manager: str, *, is_locked: bool, is_modern: bool) -> str:
    """Return an installation that writes no lock file, which would land with every task."""
    if manager == "npm":
        return "npm ci" if is_locked else "npm install --no-package-lock"
    if is_modern:
        # With CI=true, Yarn refuses to write the lock file that it needs.
        return "yarn install --immutable" if is_locked else "yarn install --no-immutable"
    return f"{manager} install --{'frozen' if is_locked else 'no'}-lockfile"


def _test_script(scripts: Mapping[str, Any]) -> str | None:
    usable = (n for n in _TESTS if (text := scripts.get(n)) and not _USELESS.search(str(text)))
    return next(usable, None)


def _check(
    files: Files, package: Mapping[str, Any], manager: str, *, is_modern: bool
) -> tuple[str, ...]:
    scripts = table(package, "scripts")
    build = (f"{manager} run build",) if "build" in scripts else ()
    has_members = "workspaces" in package or "packages:" in files.text("pnpm-workspace.yaml")
    if (script := _test_script(scripts)) is not None:
        test = f"{manager} test" if script == "test" else f"{manager} run {script}"
    elif has_members and any(
        _test_script(table(files.document(path), "scripts")) == "test"
        for path in files.matching(r".+/package\.json")
    ):
        each = "foreach --all " if is_modern else ""
        test = {
            "npm": "npm test --workspaces --if-present",
            "pnpm": "pnpm --recursive --if-present run test",
            "yarn": f"yarn workspaces {each}run test",
        }[manager]
    else:
        return build
    # Members import each other's built files. Modern Yarn runs no script that starts with `pre`.
    before = "" if is_modern else scripts.get(f"pre{script}")
    builds_itself = "build" in f"{before} {scripts.get(str(script))}"
    needs_build = not builds_itself and (has_members or _imports_built_files(files))
    return (*build, test) if needs_build else (test,)


def _imports_built_files(files: Files) -> bool:
    tests = files.matching(r"(.*/)?(tests?/.*|.*\.(test|spec))\.[cm]?[jt]sx?")[:_SAMPLES_MAX]
    pattern = re.compile(r"""["'](?:\.\./)+(dist|build|lib)\b""")
    folders = {folder for path in tests for folder in pattern.findall(files.text(path))}
    return any(not files.matching(f"(.*/)?{folder}[/.].*") for folder in folders)
