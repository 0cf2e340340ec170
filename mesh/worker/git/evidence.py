"""The patch and the check output of a task, attached to it for reviewers on other machines."""

from __future__ import annotations

import base64
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from mesh.core.errors import MeshError
from mesh.worker.git.repository import Repository
from mesh.worker.protocols import Call, Client, as_pairs
from mesh.worker.shell import ShellResult, mask

#: A longer patch is cut off at the end of a line.
PATCH_BYTES_MAX: Final = 1024 * 1024
#: A longer text is attached by its path, in a call and an entry of its own.
_UPLOAD_BYTES_MAX: Final = 256 * 1024
#: The same format whatever the user's settings, and without running their diff programs.
PATCH_OPTIONS: Final = ("diff-tree", "-r", "--patch", "--find-renames", "--no-ext-diff")


def is_shared(repository: Repository) -> bool:
    """
    Whether patches and check output may be attached to tasks, where all members see them.

    `git config mesh.shareDiffs false` forbids it.
    """
    return repository.git.run("config", "--type=bool", "mesh.shareDiffs").output.strip() != "false"


def patch_uploads(
    repository: Repository, client: Client, task: str, base: str, commit: str
) -> tuple[Call, ...]:
    """Return the call that attaches a patch, if any. It must be the first call of its entry."""
    if not is_shared(repository):
        return ()
    with tempfile.NamedTemporaryFile(dir=repository.state) as file:
        repository.git(*PATCH_OPTIONS, f"--output={file.name}", base, commit)
        patch = file.read(PATCH_BYTES_MAX + 1)
    meta = {"base": base, "commit": commit}
    if len(patch) > PATCH_BYTES_MAX:
        patch, meta["truncated"] = patch[: patch.rfind(b"\n", 0, PATCH_BYTES_MAX) + 1], "yes"
    text = mask(patch.decode(errors="replace"))
    return _uploads(repository, client, task, "change.patch", text, meta=meta)


def check_uploads(
    repository: Repository, client: Client, task: str, commit: str, check: ShellResult
) -> tuple[Call, ...]:
    """Like `patch_uploads`, for the output of a check."""
    if not is_shared(repository):
        return ()
    meta = {"commit": commit, "command": mask(check.command)[:1_000], "code": str(check.code)}
    return _uploads(repository, client, task, "check.log", check.output, meta=meta)


def _uploads(
    repository: Repository,
    client: Client,
    task: str,
    name: str,
    text: str,
    *,
    meta: Mapping[str, str],
) -> tuple[Call, ...]:
    """Return the call that attaches *text*, or attach it now if it is too long for that."""
    role, content = "patch" if name.endswith(".patch") else "check", text.encode()
    pairs = as_pairs(meta)
    file = {"node": task, "name": name, "role": role, "media_type": "text/plain", "meta": pairs}
    if len(content) <= _UPLOAD_BYTES_MAX:
        return (Call("file_upload", {**file, "content": base64.b64encode(content).decode()}),)
    with tempfile.TemporaryDirectory(dir=repository.state) as folder:
        path = Path(folder) / name
        path.write_bytes(content)
        send(client, [Call("attach", {**file, "files": [str(path)]})])
    return ()


def send(client: Client, calls: Iterable[Call]) -> None:
    """Attach files now. A failure is only reported."""
    for call in calls:
        try:
            client.call_once(call.operation, call.arguments)
        except MeshError as error:
            name, task = call.arguments["name"], call.arguments["node"]
            client.echo(f"could not attach {name} to {task[:8]}: {error.message}")
