"""`mesh land --appoint`: letting a member without APPROVE take the lander's role."""

from __future__ import annotations

from cli.app import App
from mesh.core.errors import UsageError
from mesh.worker.git.remote import VIA_MESH
from mesh.worker.git.repository import Repository
from mesh.worker.git.settings import GitSettings


def appoint_lander(app: App, settings: GitSettings, repository: Repository, who: str) -> int:
    branch = settings.branch or ""
    if settings.via != VIA_MESH:
        raise UsageError(
            "--appoint needs --via mesh", hint="with a git server, the server decides who may push"
        )
    if not repository.is_branch_name(branch):
        raise UsageError(
            f"{branch!r:.80} is not a valid branch name", hint="use a git branch name, such as main"
        )
    arguments = {"repository": repository.full_identity(), "branch": branch, "who": who}
    data = app.call("lander_appoint", arguments, is_write=True)
    command = f"mesh land {branch} --via mesh{' --take-over' if data['needs_take_over'] else ''}"
    app.done(data, f"✓ {data['name']} may become the lander of {branch}; run there: {command}")
    return 0
