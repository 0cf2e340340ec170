"""Why a trial run fails, which additions fail it, and what a check that passes would miss."""

from __future__ import annotations

import os
import posixpath
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from mesh.features.policy.file_scopes import is_within
from mesh.worker.git.clones.committed_files import MAKEFILES, Files
from mesh.worker.git.clones.edited_trees import edited, probes
from mesh.worker.git.clones.parts import manifests, sources
from mesh.worker.git.worktrees import copies
from mesh.worker.git.worktrees.environments import Use
from mesh.worker.git.worktrees.preparation import prepare, throwaway
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.landing.merge import Merger
from mesh.worker.landing.protection import parse_protected
from mesh.worker.project.file import PATH
from mesh.worker.sandbox.toolchains import TOOLCHAINS
from mesh.worker.setup.omissions import Reason
from mesh.worker.setup.shell_lists import has_command
from mesh.worker.setup.survey import Addition
from mesh.worker.shell import Shell, ShellResult

#: Each costs one run of the check. A guess.
BROKEN_PARTS_MAX: Final = 6
_NAMED_MAX: Final = 3
_NOT_FOUND: Final = 127
_REFUSED: Final = re.compile(
    r"(?i)connection refused|ECONNREFUSED|(could ?n.t|can.?n?.?t|failed to) connect|\.s\.PGSQL"
)
_LOCAL_PORT: Final = re.compile(
    r"(?:(?:localhost|127\.0\.0\.1|::1)\W{1,4}(?:port\W)?|\.s\.PGSQL\.)(\d{4,5})\b"
)
CANNOT_LISTEN: Final = re.compile(r"(?is)\b(listen|bind)\b.{0,200}(EPERM|not permitted)")
_NO_TARGET: Final = re.compile(
    r"(?:No rule to make target|Missing script:|not contain recipe) \W?([\w:-]+)"
    r"(?![\w:./-]|', need)"
)


def hidden_port(output: str) -> str | None:
    """Return the remedy for a confined command that has found no server on this machine."""
    if not _REFUSED.search(output):
        return None
    port = found[1] if (found := _LOCAL_PORT.search(output)) else "PORT"
    example = f", such as localhost:{port}" if found else ""
    return (
        f"the sandbox hides this machine's servers{example}; "
        f"give each run its own with `start` in {PATH}, or let all runs share yours: git config "
        f"--add mesh.allowHost localhost:{port}"
    )


def shared_memory(output: str) -> Iterator[str]:
    """Yield the remedy for a server that a Mac's sandbox has refused System V shared memory."""
    if re.search(r"\bshm(get|at)\(|could not create shared memory segment", output):
        yield (
            "a Mac's sandbox has no System V shared memory, which PostgreSQL needs; run the server "
            "outside, and have `start` create a database in it, as the guide to macOS shows"
        )


def missing(worktree: Worktree, run: ShellResult) -> Iterator[str]:
    """Yield the remedy for each target or file that *run* seems to have missed."""
    repository = worktree.repository
    if found := _NO_TARGET.search(run.output):
        yield f"the target or script {found[1]} does not exist in that commit"
    words = {posixpath.basename(w.rstrip("./")) for w in re.findall(r"[\w./-]+", run.output)}
    words.update(re.findall(r"[\w.-]+(?=/)", run.output), run.command.split(), [".env"])
    listed = repository.git.paths("ls-files", "--others", "--directory", "--no-empty-directory")
    names = [
        name
        for name in (path.rstrip("/") for path in listed)
        if posixpath.basename(name) in words.difference(copies.INSTALLED)
        and not (worktree.folder / name).exists()
    ]
    for name in names[:_NAMED_MAX]:
        yield (
            f"{name} is only in your checkout; if the command needs it, push it or copy it: git "
            f"config --add mesh.copy {shlex.quote(name)}"
        )


def neighbours(files: Files, top: Path, run: ShellResult) -> Iterator[str]:
    """Yield the remedy for each path beside the clone *top* that *run* or a build file names."""
    texts = [("", f"{run.command}\n{run.output}")]
    texts += [(posixpath.dirname(it), files.text(it)) for it in (*manifests(files), *MAKEFILES)]
    names = set()
    for folder, text in texts:
        for path in re.findall(r"(?<![\w./-])\.\./[\w./-]+", text):
            outside = re.match(r"(\.\./)+\w[^/]*", posixpath.normpath(posixpath.join(folder, path)))
            if outside and os.path.lexists(top / outside[0]):
                names.add(outside[0])
    for name in sorted(names)[:_NAMED_MAX]:
        place = shlex.quote(os.path.normpath(top / name))
        yield (
            f"{name} is beside your clone, but not beside the worktrees in which commands run; if "
            "they need it, make it a submodule or a git dependency, or name it by its absolute "
            f"path and allow that: git config --add mesh.allowRead {place}"
        )


def idle_patterns(entries: Sequence[str], files: Files) -> Iterator[str]:
    """Yield a warning for each entry of `tests` with a pattern that matches no tracked file."""
    for entry in entries:
        for pattern in parse_protected([entry]):
            if not any(is_within(path, [pattern]) for path in files.modes):
                fault = f"{pattern!r} in tests matches no file, and protects none"
                yield f"{fault}; correct it in {PATH}"
                break


def other_versions(wanted: Mapping[str, set[str]], shell: Shell, folder: Path) -> Iterator[str]:
    """Name each toolchain of which a command in *folder* gets none of CI's versions."""
    for command in (command for row in TOOLCHAINS for command in row.programs):
        name = command.split()[0].rstrip("3")
        if versions := wanted.get(name):
            own = f'PATH=.venv/bin:$PATH; {command} 2>&1 | grep -v "^Picked up"'
            found = re.search(r"\d+\.\d+", shell.run(own, folder, gives_verdict=False).output)
            if found and versions.isdisjoint({found[0], found[0].partition(".")[0]}):
                yield f"CI uses {name} {' or '.join(sorted(versions))}, but checks get {found[0]}"


def failed_additions(
    additions: Sequence[Addition], merger: Merger, tip: str, note: Callable[[str], None]
) -> dict[Addition, Reason]:
    """Run each addition alone after the *merger*'s set-up; return those that fail."""
    worktree = merger.worktree
    failed = dict[Addition, Reason]()
    if merger.prepare(tip) is not None:
        return failed
    done = merger.setup or ""
    for addition in additions:
        note(f"trying {addition.name} alone…")
        worktree.git("checkout", "--quiet", "--", ".")
        setup = [command for command in addition.commands.setup if not has_command(done, command)]
        command = " && ".join((*setup, *addition.commands.check))
        run = merger.shell.run(command, worktree.folder, starts=True)
        if run.has_failed:
            failed[addition] = Reason.LACKS_PROGRAM if run.code == _NOT_FOUND else Reason.FAILS
        elif changed_files(worktree):
            failed[addition] = Reason.CHANGES_FILES
        else:
            done = " && ".join((done, *setup))
    return failed


def changed_files(worktree: Worktree) -> list[str]:
    return worktree.git.paths("diff", "--name-only", "--ignore-submodules")


def unnoticed_damage(merger: Merger, tip: str, note: Callable[[str], None]) -> Iterator[str]:
    """Empty the largest source file of each part in turn; warn if the check still passes."""
    repository = merger.worktree.repository
    if not (parts := list(sources(Files.of(repository.git, tip)))):
        return
    if len(parts) > BROKEN_PARTS_MAX:
        yield f"the check was tried on only the {BROKEN_PARTS_MAX} largest of {len(parts)} parts"
    for path, empty in probes(repository, tip, parts[:BROKEN_PARTS_MAX]).items():
        note(f"trying whether the check notices an empty {path}…")
        tree = edited(repository, tip, {path: empty})
        broken = repository.git("commit-tree", tree, "-p", tip, "-m", "Break a file")
        with throwaway(repository, broken) as worktree:
            failed = prepare(worktree, merger.shell, merger.setup, Use.EXPERIMENT)
            shell = merger.shell.for_probe()
            run = failed or shell.run(str(merger.check), worktree.folder, starts=True)
            if not run.has_failed:
                yield (
                    f"the check still passes with an empty {path}, so "
                    f"a task could break that part and land; add its tests to check in {PATH}"
                )
