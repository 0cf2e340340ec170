"""The name under which a worker's jobs act."""

from __future__ import annotations

from cli.app import App
from mesh.core import sessions


def worker_name(app: App) -> str:
    """Return the name from `--session` or MESH_SESSION; empty if the user has chosen none."""
    chosen = "" if sessions.is_detected(app.session) else app.session
    name = sessions.as_worker_name(chosen)
    if name != chosen:
        app.note(f"this worker is named {name}, since {chosen!r} does not fit into its jobs' names")
    return name
