"""Why a trial run fails, which additions fail it, and what a check that passes would miss."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

from attrs import evolve

from mesh.worker.git import copies
from mesh.worker.git.environments import Use
from mesh.worker.git.preparation import prepare, throwaway
from mesh.worker.git.worktree import Worktree
from mesh.worker.landing.merge import Merger
from mesh.worker.project.file import PATH
from mesh.worker.sandbox.toolchains import TOOLCHAINS
from mesh.worker.setup.files import Files
from mesh.worker.setup.parts import sources
from mesh.worker.setup.survey import Addition, Survey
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
    return (
        f"the sandbox hides this machine's servers{f', such as localhost:{port}' * bool(found)}; "
        f"give each run its own with `start` in {PATH}, or let all runs share yours: git config "
        f"--add mesh.allowHost localhost:{port}"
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


def other_versions(wanted: Mapping[str, set[str]], shell: Shell, folder: Path) -> Iterator[str]:
    """Name each toolchain of which a command in *folder* gets none of CI's versions."""
    for command in (command for row in TOOLCHAINS for command in row.programs):
        name = command.split()[0].rstrip("3")
        if versions := wanted.get(name):
            own = f'PATH=.venv/bin:$PATH; {command} 2>&1 | grep -v "^Picked up"'
            found = re.search(r"\d+\.\d+", shell.run(own, folder).output)
            if found and versions.isdisjoint({found[0], found[0].partition(".")[0]}):
                yield f"CI uses {name} {' or '.join(sorted(versions))}, but checks get {found[0]}"


def failed_additions(
    survey: Survey, merger: Merger, tip: str, note: Callable[[str], None]
) -> Iterator[tuple[Addition, str]]:
    """Run each addition alone after the usual set-up; yield those that fail, with the reason."""
    base, worktree = survey.base, merger.worktree
    if evolve(merger, setup=" && ".join(base.setup)).prepare(tip) is not None:
        return
    done = set(base.setup)
    for addition in survey.added:
        note(f"trying {addition.name} alone…")
        worktree.git("checkout", "--quiet", "--", ".")
        setup = [command for command in addition.commands.setup if command not in done]
        command = " && ".join((*setup, *addition.commands.check))
        run = merger.shell.run(command, worktree.folder, starts=True)
        if run.has_failed:
            yield addition, "needs a missing program" if run.code == _NOT_FOUND else "fails here"
        elif changed_files(worktree):
            yield addition, "changes files"
        else:
            done.update(setup)


def changed_files(worktree: Worktree) -> list[str]:
    return worktree.git.paths("diff", "--name-only", "--ignore-submodules")


def unnoticed_damage(merger: Merger, tip: str, note: Callable[[str], None]) -> Iterator[str]:
    """
    Empty the largest source file of each part in turn; yield a warning if the check still passes.

    A syntax error would show less, since a linter finds that without any test.
    """
    repository = merger.worktree.repository
    if not (parts := list(sources(Files.of(repository.git, tip)))):
        return
    if len(parts) > BROKEN_PARTS_MAX:
        yield f"the check was tried on only the {BROKEN_PARTS_MAX} largest of {len(parts)} parts"
    for names in parts[:BROKEN_PARTS_MAX]:
        with throwaway(repository, tip) as worktree:
            path = max((worktree.folder / name for name in names), key=lambda p: p.lstat().st_size)
            if path.is_symlink() or not path.stat().st_size:
                continue
            note(f"trying whether the check notices an empty {path.relative_to(worktree.folder)}…")
            path.write_bytes(b"")
            worktree.git("update-index", "--", str(path))
            broken = ("commit-tree", worktree.git("write-tree"), "-p", tip, "-m", "Break a file")
            worktree.switch(repository.git(*broken))
            failed = prepare(worktree, merger.shell, merger.setup, Use.READER)
            run = failed or merger.shell.run(str(merger.check), worktree.folder, starts=True)
            if not run.has_failed:
                yield (
                    f"the check still passes with an empty {path.relative_to(worktree.folder)}, so "
                    f"a task could break that part and land; add its tests to check in {PATH}"
                )
