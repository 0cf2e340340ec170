"""
`mesh install-hooks` and `mesh git-hook`: report failing checks and commits that name a task.

The hooks only call `mesh git-hook`, so an upgrade reaches every repository. A commit is refused if
its check fails or the plan forbids it, never because the mesh is unavailable.
"""

from __future__ import annotations

import errno
import os
import re
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import click

from cli.app import App
from cli.client.session import find_session
from cli.coding_agents.mesh_command import mesh_command
from cli.output.render import short
from cli.parsing.options import command
from mesh.core.errors import LocalError, MeshError, PlanViolation, Precondition
from mesh.operations.arguments import ITEMS_MAX
from mesh.worker.git.clones import hooks
from mesh.worker.git.clones.process import Git
from mesh.worker.git.clones.repository import Repository
from mesh.worker.landing.settings import GitSettings
from mesh.worker.process import REDIRECTING
from mesh.worker.shell import mask

#: Final lines of a failing check kept on the task: enough to show the failure, not a full log.
LINES_MAX: Final = 100
#: Staged files listed on that task.
FILES_MAX: Final = 200
#: The file in the git directory that holds the id of that task.
_TASK: Final = "mesh-check"
#: `mesh: k7f2` in a commit message, or several ids separated by commas.
_NAMED: Final = re.compile(r"\bmesh:\s*((?:[a-z2-7]{4,26}\b[ ,]*)+)", re.IGNORECASE)


@command("install-hooks", context_settings={"ignore_unknown_options": True})
@click.option("--remove", is_flag=True, help="Remove the git hooks that this command installed.")
@click.argument("check", nargs=-1, type=click.UNPROCESSED, metavar="[-- COMMAND…]")
def install_hooks(app: App, *, remove: bool, check: tuple[str, ...]) -> int:
    """
    Install git hooks that report failing checks and commits that name a task.

    Before each commit, the existing pre-commit hook and COMMAND are run. If COMMAND (or without one
    the existing hook) fails, the commit is refused and a task records the output and the files; the
    task completes when the check passes. A commit that changes files which `mesh plan` does not
    allow is refused too. A commit whose message contains `mesh: ID` is recorded on that task.

    Existing hooks, hook managers and a global hooks folder are left as they are and keep running.
    """
    repository = Repository.open(Path.cwd())
    folder = (
        hooks.remove(repository) if remove else hooks.install(repository, mesh_command(app), check)
    )
    data = {"folder": str(folder), "is_installed": not remove, "check": list(check) or None}
    app.done(data, f"✓ {'removed from' if remove else 'installed in'} {folder}")
    return 0


@command("git-hook", context_settings={"ignore_unknown_options": True})
@click.argument("event", type=click.Choice(hooks.EVENTS))
@click.argument("check", nargs=-1, type=click.UNPROCESSED, metavar="[-- COMMAND…]")
def git_hook(app: App, *, event: str, check: tuple[str, ...]) -> int:
    """Handle a git pre-commit or post-commit event, for the hooks of `mesh install-hooks`."""
    if event == "post-commit":
        _best_effort(app, lambda: _link(app))
        return 0
    if not _may_change_staged_files(app):
        return Precondition.exit_code
    code, output = _run(check)
    _best_effort(app, lambda: _record_check(app, check, code, output))
    return code


def _may_change_staged_files(app: App) -> bool:
    """
    Whether the mesh's rules on which files may be changed (`mesh plan`) allow the staged ones.

    Also true if the rules cannot be checked, so that an unavailable node never blocks a commit.
    """
    listed = _git("diff", "--cached", "--name-status", "--no-renames", "-z").split("\0")
    changes = dict(zip(listed[1::2], listed[::2], strict=False))
    paths = list(changes)
    if not app.session:
        app.session = find_session()[0]
    top = _git("rev-parse", "--show-toplevel")
    try:
        for at in range(0, len(paths), ITEMS_MAX):
            part = paths[at : at + ITEMS_MAX]
            arguments = {"paths": part, "folder": top}
            if deleted := [path for path in part if changes[path] == "D"]:
                arguments["deleted"] = deleted
            app.call("plan_check", arguments, is_write=True)
    except MeshError as error:
        if error.code == PlanViolation.code:
            app.warn(error)
            return False
        app.note(f"could not check the mesh's plan: {error}")
    return True


def _best_effort(app: App, action: Callable[[], None]) -> None:
    """Call *action*, printing any error instead of raising it, so that the git commit proceeds."""
    try:
        action()
    except (MeshError, OSError) as error:
        app.note(f"could not record this in the mesh: {error}")


def _run(check: tuple[str, ...]) -> tuple[int, str]:
    """Run the pre-commit check, echoing its output; return its exit code and last lines, masked."""
    folder = Path.cwd()
    try:
        with closing(GitSettings.of(Repository.open(folder)).shell()) as shell:
            result = shell.run(check, folder, environment=os.environ, echo=sys.stderr.write)
    except OSError as error:
        if error.errno == errno.ENOEXEC:
            return _run(("sh", *check))  # Git accepts hooks without a `#!` line.
        raise LocalError(
            f"the pre-commit check cannot be run: {error}",
            hint="set another command: mesh install-hooks -- COMMAND",
        ) from error
    lines = result.output.splitlines(keepends=True)
    if result.code is None:
        lines.append(f"mesh: the check took over {shell.timeout_s:g} s (mesh.checkTimeout)\n")
        sys.stderr.write(lines[-1])
    return 1 if result.code is None else result.code, "".join(lines[-LINES_MAX:])


def _git(*arguments: str) -> str:
    """Run git on the repository and index of the commit that is being made."""
    inherited = {name: os.environ[name] for name in REDIRECTING if name in os.environ}
    return Git(Path.cwd(), inherited)(*arguments)


def _record_check(app: App, check: tuple[str, ...], code: int, output: str) -> None:
    """Create or update a task for a failing pre-commit check; complete it once the check passes."""
    task_file = Path.cwd() / _git("rev-parse", "--git-path", _TASK)
    task_id = task_file.read_text().strip() if task_file.exists() else ""
    task = _open_task(app, task_id) if task_id else None
    if code == 0:
        if task is not None:
            app.call("done", {"node": task["id"], "result": "the check passes"}, is_write=True)
        task_file.unlink(missing_ok=True)
        return
    name = mask(" ".join(Path(word).name.removesuffix(hooks.RENAMED) for word in check))
    files = _git("diff", "--cached", "--name-only").splitlines()[:FILES_MAX]
    if task is None:
        branch = _git("branch", "--show-current") or "no branch"
        task = app.call("create", {"title": f"{name} fails on {branch}"}, is_write=True)
        task_file.write_text(f"{task['id']}\n")
    changed = {"set": [["description", output]], "add": [["new:files", file] for file in files]}
    app.call("update", {"node": task["id"], **changed}, is_write=True)
    lines = [f"mesh: task {short(task)} tracks this failure"]
    for match in app.call("error_find", {"text": output, "limit": 1}) if output.strip() else ():
        lines += [f"mesh: known fix: {match['fix']}"] if match["fix"] else []
    for line in lines:
        app.note(line)


def _open_task(app: App, node: str) -> dict[str, Any] | None:
    """Return the task with the id *node*; None if it is finished, archived or cannot be read."""
    try:
        found: dict[str, Any] = app.call("show", {"node": node})
    except MeshError:
        return None
    is_open = not found["archived"] and found["status"] not in {"completed", "cancelled"}
    return found if is_open else None


def _link(app: App) -> None:
    """Record the latest git commit on each task that its message names with `mesh: ID`."""
    commit, subject, message = _git("log", "-1", "--format=%H%x00%s%x00%B").split("\0", 2)
    for named in _NAMED.findall(message):
        for node in re.split(r"[ ,]+", named.strip(" ,").lower()):
            entry = ["new:commits", f"{commit[:12]} {subject}"]
            app.call("update", {"node": node, "add": [entry]}, is_write=True)
            app.note(f"mesh: commit {commit[:12]} is recorded on {node}")
