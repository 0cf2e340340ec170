"""What a command says if a task, or this clone, is outside a linked project."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from cli.client.repository import git_directory, is_set_up, linked_project
from cli.output.render import one_line, short
from mesh.core.errors import MeshError

if TYPE_CHECKING:
    from cli.app import App

LINK_REMEDY: Final = "run `mesh setup`, or `mesh link PROJECT`"


def note_unlinked(app: App, created: Any) -> None:
    """Say that a task that was created without a parent in an unlinked clone may land anywhere."""
    if created.get("kind") == "task" and git_directory() is not None:
        app.note(
            "this clone is not linked to a project, so a worker in any repository may take the "
            f"task; {LINK_REMEDY}"
        )


def note_approval(app: App, goal: Any) -> None:
    """In a clone that is set up, say if a new goal will stop for a person."""
    with suppress(MeshError):
        if is_set_up() and app.call("breakdown_approval", {"on": goal["id"]})["required"]:
            app.note(
                f"its plan will wait for your approval (mesh review {short(goal)}); to let goals "
                "run without you: mesh setup --unattended"
            )


def project_without(app: App, item: str) -> dict[str, Any] | None:
    """Return the linked project if *item* is outside it; None also if either cannot be read."""
    project = linked_project()
    above = item
    try:
        while project is not None and above != project:
            shown = app.call("show", {"node": above})
            if shown["id"] == project:
                break
            if (above := shown["parent"]) is None:
                return dict(app.call("show", {"node": project}))
    except MeshError:
        pass
    return None


def warn_if_outside(app: App, task: dict[str, Any]) -> None:
    """Say that this clone's workers leave an open task alone, if it is outside their project."""
    if task["stage"] in {"ready", "waiting"} and (project := project_without(app, task["id"])):
        app.warning(
            f"{short(task)} is outside the project {one_line(project['path'])}, so this clone's "
            f"workers do not take it; to move it: mesh move {short(task)} --under {short(project)}"
        )
