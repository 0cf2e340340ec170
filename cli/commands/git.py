"""
`mesh install-hooks`: git tells the mesh of checks that fail, and of commits that name a task.

What a hook does is done here, and not in the hook, so that an upgrade reaches every repository. Of
a commit the check decides, and the plan of the mesh if there is one.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections import deque
from pathlib import Path
from typing import Any, Final

import click

from cli.app import App
from cli.client.session import find_session
from cli.coding_agents.mesh_command import mesh_command
from cli.output.render import short
from cli.parsing.options import command
from cli.worker.programs import git
from mesh.core.errors import LocalError, MeshError, PlanViolation, Precondition, UsageError
from mesh.operations.arguments import ITEMS_MAX

#: Final lines of a failing check kept on the task: enough to show the failure, not a full log.
LINES_MAX: Final = 100
#: Files that it names.
FILES_MAX: Final = 200
_MARK: Final = "written by mesh install-hooks"
_BEFORE: Final = ".before-mesh"
#: Where the task stands that a failing check of this repository has become.
_TASK: Final = "mesh-check"
#: `mesh: k7f2` in a commit's message, or several with commas.
_NAMED: Final = re.compile(r"\bmesh:\s*((?:[a-z2-7]{4,26}\b[ ,]*)+)", re.IGNORECASE)
#: Without the mesh the check goes on as it was.
_HOOKS: Final = {
    "pre-commit": """\
if command -v {program} >/dev/null 2>&1; then
    exec {mesh} git-hook pre-commit -- {check}
fi
exec {check}
""",
    "post-commit": """\
if command -v {program} >/dev/null 2>&1; then {mesh} git-hook post-commit; fi
if [ -x "$0{before}" ]; then exec "$0{before}" "$@"; fi
""",
}


@command("install-hooks", context_settings={"ignore_unknown_options": True})
@click.option("--remove", is_flag=True, help="Take them out; what was there before comes back.")
@click.argument("check", nargs=-1, type=click.UNPROCESSED, metavar="[-- COMMAND…]")
def install_hooks(app: App, *, remove: bool, check: tuple[str, ...]) -> int:
    """
    Have git tell the mesh of checks that fail, and of commits that name a task.

    Before each commit COMMAND is run, or the hook that is there already. If it fails, the commit is
    refused, and one task says what failed, with the files; it is done when the check passes. So is
    one that changes files that the plan does not allow (`mesh plan`). A
    commit whose message has `mesh: ID` in it is noted with that task.
    """
    folder = Path.cwd() / git("rev-parse", "--git-path", "hooks")
    folder.mkdir(parents=True, exist_ok=True)
    call = mesh_command(app)
    for name, body in _HOOKS.items():
        hook, before = folder / name, folder / f"{name}{_BEFORE}"
        is_ours = hook.exists() and _MARK in hook.read_text(errors="replace")
        if remove:
            if is_ours:
                hook.unlink()
                if before.exists():
                    before.rename(hook)
            continue
        if hook.exists() and not is_ours:
            hook.rename(before)
        checked = shlex.join(check) if check else f'"$0{_BEFORE}"'
        if name == "pre-commit" and not check and not before.exists():
            raise UsageError(
                "there is no check to run before a commit",
                hint="name one: mesh install-hooks -- make lint",
            )
        text = body.format(
            mesh=call, program=call.split(" --home ")[0], check=checked, before=_BEFORE
        )
        hook.write_text(f"#!/bin/sh\n# {_MARK}; --remove takes it out\n{text}")
        hook.chmod(0o755)
    data = {"folder": str(folder), "is_installed": not remove, "check": list(check) or None}
    app.done(data, f"✓ {'removed from' if remove else 'installed in'} {folder}")
    return 0


@command("git-hook", context_settings={"ignore_unknown_options": True})
@click.argument("event", type=click.Choice(tuple(_HOOKS)))
@click.argument("check", nargs=-1, type=click.UNPROCESSED, metavar="[-- COMMAND…]")
def git_hook(app: App, *, event: str, check: tuple[str, ...]) -> int:
    """What git calls, by the hooks that `install-hooks` writes."""
    if event == "post-commit":
        _say_what_failed(app, lambda: _link(app))
        return 0
    if not _is_planned(app):
        return Precondition.exit_code
    code, printed = _run(check)
    _say_what_failed(app, lambda: _note_check(app, check, code, printed))
    return code


def _is_planned(app: App) -> bool:
    """Whether the plan allows what is to be committed; without the mesh every commit goes on."""
    listed = git("diff", "--cached", "--name-only", "--no-renames", "-z")
    paths = [path for path in listed.split("\0") if path]
    if not app.session:
        app.session = find_session()[0]
    top = git("rev-parse", "--show-toplevel")
    try:
        for at in range(0, len(paths), ITEMS_MAX):
            some = {"paths": paths[at : at + ITEMS_MAX], "folder": top}
            app.call("plan_check", some, is_write=True)
    except MeshError as error:
        if error.code == PlanViolation.code:
            app.warn(error)
            return False
        app.note(f"the mesh was not asked for its plan: {error}")
    return True


def _say_what_failed(app: App, act: Any) -> None:
    """The commit does not depend on the mesh."""
    try:
        act()
    except (MeshError, OSError) as error:
        app.note(f"the mesh was not told: {error}")


def _run(check: tuple[str, ...]) -> tuple[int, str]:
    """The exit code of the check, and the end of what it printed; all of it is shown, too."""
    last: deque[str] = deque(maxlen=LINES_MAX)
    try:
        with subprocess.Popen(  # noqa: S603 - the user's own check
            check,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        ) as running:
            assert running.stdout is not None
            for line in running.stdout:
                sys.stderr.write(line)
                last.append(line)
    except OSError as error:
        raise LocalError(f"the check cannot be run: {error}", hint="mesh install-hooks") from error
    return running.returncode, "".join(last)


def _note_check(app: App, check: tuple[str, ...], code: int, printed: str) -> None:
    """One task for a check that fails, which is done when it passes."""
    note = Path.cwd() / git("rev-parse", "--git-path", _TASK)
    known = note.read_text().strip() if note.exists() else ""
    task = _open_task(app, known) if known else None
    if code == 0:
        if task is not None:
            app.call("done", {"node": task["id"], "result": "the check passes"}, is_write=True)
        note.unlink(missing_ok=True)
        return
    name = " ".join(Path(word).name.removesuffix(_BEFORE) for word in check)
    files = git("diff", "--cached", "--name-only").splitlines()[:FILES_MAX]
    if task is None:
        branch = git("branch", "--show-current") or "no branch"
        task = app.call("create", {"title": f"{name} fails on {branch}"}, is_write=True)
        note.write_text(f"{task['id']}\n")
    changed = {"set": [["description", printed]], "add": [["new:files", each] for each in files]}
    app.call("update", {"node": task["id"], **changed}, is_write=True)
    lines = [f"mesh: {short(task)} is the task for this"]
    for one in app.call("error_find", {"text": printed, "limit": 1}) if printed.strip() else ():
        lines += [f"mesh: solved before by: {one['fix']}"] if one["fix"] else []
    for line in lines:
        app.note(line)


def _open_task(app: App, node: str) -> dict[str, Any] | None:
    """The task, if it is still to be done."""
    try:
        found: dict[str, Any] = app.call("show", {"node": node})
    except MeshError:
        return None
    is_open = not found["archived"] and found["status"] not in {"completed", "cancelled"}
    return found if is_open else None


def _link(app: App) -> None:
    """Note the last commit with the tasks that its message names."""
    commit, subject, message = git("log", "-1", "--format=%H%x00%s%x00%B").split("\0", 2)
    for named in _NAMED.findall(message):
        for node in re.split(r"[ ,]+", named.strip(" ,").lower()):
            entry = ["new:commits", f"{commit[:12]} {subject}"]
            app.call("update", {"node": node, "add": [entry]}, is_write=True)
            app.note(f"mesh: {commit[:12]} is noted with {node}")
