"""The patch and the check output of a task, attached to it for reviewers on other machines."""

from __future__ import annotations

import base64
import hashlib
import tempfile
from collections.abc import Iterable, Mapping
from typing import Final

from mesh.core.errors import MeshError
from mesh.runs.outcomes import Call, as_pairs
from mesh.storage import spool
from mesh.worker import uploads
from mesh.worker.git.clones.repository import Repository
from mesh.worker.protocols import Client
from mesh.worker.shell import ShellResult, mask

#: A longer patch is cut off at the end of a line.
PATCH_BYTES_MAX: Final = 1024 * 1024
#: The same format whatever the user's settings, and without running their diff programs.
PATCH_OPTIONS: Final = ("diff-tree", "-r", "--patch", "--find-renames", "--no-ext-diff")


def is_shared(repository: Repository) -> bool:
    """
    Whether patches and check output may be attached to tasks, where all members see them.

    `git config mesh.shareDiffs false` forbids it.
    """
    return repository.flag("mesh.shareDiffs", default=True)


def patch_uploads(
    repository: Repository, client: Client, task: str, base: str, commit: str
) -> tuple[tuple[Call, ...], str | None]:
    """Return any call that attaches a patch, which must be first in its entry, and its digest."""
    if not is_shared(repository):
        return (), None
    with tempfile.NamedTemporaryFile(dir=repository.state) as file:
        repository.git(*PATCH_OPTIONS, f"--output={file.name}", base, commit)
        patch = file.read(PATCH_BYTES_MAX + 1)
    meta = {"base": base, "commit": commit}
    if len(patch) > PATCH_BYTES_MAX:
        patch = patch[: patch.rfind(b"\n", 0, PATCH_BYTES_MAX) + 1]
        meta["truncated"] = "yes"
    text = mask(patch.decode(errors="replace"))
    return _uploads(client, task, "change.patch", text, meta=meta), hashlib.sha256(
        text.encode()
    ).hexdigest()


def check_uploads(
    repository: Repository, client: Client, task: str, commit: str, check: ShellResult
) -> tuple[Call, ...]:
    """Return any call that attaches the output of a check."""
    if not is_shared(repository):
        return ()
    meta = {"commit": commit, "command": mask(check.command)[:1_000], "code": str(check.code)}
    return _uploads(client, task, "check.log", check.output, meta=meta)


def _uploads(
    client: Client, task: str, name: str, text: str, *, meta: Mapping[str, str]
) -> tuple[Call, ...]:
    """Return the call that attaches *text*, or attach it now if it is too long for that."""
    role = "patch" if name.endswith(".patch") else "check"
    content = base64.b64encode(text.encode()).decode()
    pairs = as_pairs(meta)
    file = {"node": task, "name": name, "role": role, "media_type": "text/plain", "meta": pairs}
    calls = (Call("file_upload", {**file, "content": content}),)
    if len(content) <= uploads.CONTENT_CHARACTERS_MAX:
        return calls
    send(client, calls)
    return ()


def send(client: Client, calls: Iterable[Call]) -> None:
    """Attach files now, or else later if the cause may pass. A failure is only reported."""
    for upload in (call.arguments for call in calls):
        try:
            uploads.send(client.call_once, upload)
        except (MeshError, OSError) as error:
            if spool.may_pass(error):
                client.upload_later(upload)
            client.echo(f"could not attach {upload['name']} to {upload['node'][:8]}: {error}")
