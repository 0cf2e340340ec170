"""The patch and the check output of a task, attached to it for reviewers on other machines."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from mesh.core.errors import MeshError
from mesh.worker.git.repository import Repository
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
    return repository.git.run("config", "--type=bool", "mesh.shareDiffs").output.strip() != "false"


def attach_patch(repository: Repository, client: Client, task: str, base: str, commit: str) -> None:
    if not is_shared(repository):
        return
    with tempfile.NamedTemporaryFile(dir=repository.state) as file:
        repository.git(*PATCH_OPTIONS, f"--output={file.name}", base, commit)
        patch = file.read(PATCH_BYTES_MAX + 1)
    meta = {"base": base, "commit": commit}
    if len(patch) > PATCH_BYTES_MAX:
        patch, meta["truncated"] = patch[: patch.rfind(b"\n", 0, PATCH_BYTES_MAX) + 1], "yes"
    _attach(
        repository, client, task, "change.patch", mask(patch.decode(errors="replace")), meta=meta
    )


def attach_check(
    repository: Repository, client: Client, task: str, commit: str, check: ShellResult
) -> None:
    if is_shared(repository):
        meta = {"commit": commit, "command": mask(check.command)[:1_000], "code": str(check.code)}
        _attach(repository, client, task, "check.log", check.output, meta=meta)


def _attach(
    repository: Repository,
    client: Client,
    task: str,
    name: str,
    text: str,
    *,
    meta: Mapping[str, str],
) -> None:
    role = "patch" if name.endswith(".patch") else "check"
    pairs = [list(pair) for pair in meta.items()]
    with tempfile.TemporaryDirectory(dir=repository.state) as folder:
        path = Path(folder) / name
        path.write_text(text, encoding="utf-8")
        arguments = {"files": [str(path)], "role": role, "media_type": "text/plain"}
        try:
            client.call_once("attach", {"node": task, **arguments, "meta": pairs})
        except MeshError as error:
            client.echo(f"could not attach {name} to {task[:8]}: {error.message}")
