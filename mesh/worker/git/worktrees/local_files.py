"""
Uncommitted settings of coding agents, copied into a worktree for the duration of an attempt.

Without them an agent would run without its hooks and permissions. They may contain secrets, so the
copies are hidden from git: untracked ones by an ignore file, tracked ones by `skip-worktree`.
The worktree of a git hook gets the hook's uncommitted helpers; nothing is committed from it.
"""

from __future__ import annotations

import filecmp
import json
import os
import re
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.observe import masking
from mesh.worker import confinement
from mesh.worker.file_secrets import secrets_in, without_forge_tokens
from mesh.worker.git.clones.process import MECHANICAL
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.copies import listed
from mesh.worker.git.worktrees.worktree import Worktree

#: `git config --add mesh.copy PATH` names further files.
SETTINGS: Final = (
    ".claude/settings.json",
    ".claude/settings.local.json",
    ".codex/config.toml",
    ".codex/hooks.json",
    ".cursor/hooks.json",
    ".cursor/mcp.json",
    ".cursor/rules/mesh.mdc",
    ".gemini/settings.json",
    ".mcp.json",
    ".opencode/plugins/mesh.js",
    "opencode.json",
    "AGENTS.md",
    "CLAUDE.md",
    "CLAUDE.local.md",
    "GEMINI.md",
)
#: Where hook managers keep helpers and personal settings, besides the hooks folder.
_HOOK_FILES: Final = (
    *(".husky", ".huskyrc*", ".lefthook*", "lefthook*.yml", "lefthook*.yaml", "lefthook*.toml"),
    *("lefthook*.json", ".config/lefthook*", ".pre-commit-config.yaml"),
)
_MANIFEST: Final = "mesh-copies.json"
_IGNORE: Final = "mesh-ignore"
_ORIGINALS: Final = "mesh-originals"


def present(repository: Repository) -> list[str]:
    """Return the agent settings and `mesh.copy` files that the user's checkout has."""
    further = listed(repository) if repository.is_set_up else repository.setting("mesh.copy")
    names = dict.fromkeys((*SETTINGS, *further))
    return [name for name in names if (repository.top / name).is_file()]


def copy_in(worktree: Worktree) -> None:
    """Copy the user's uncommitted agent settings and `mesh.copy` files into a task's worktree."""
    top = worktree.repository.top
    directory = worktree.git_directory()
    assert directory is not None
    names = [name for name in present(worktree.repository) if _is_inside(worktree.folder, name)]
    if not names:
        return
    git = worktree.repository.git
    in_checkout = git.paths("ls-files", "--", *names)
    untracked = [n for n in names if n not in in_checkout and not (worktree.folder / n).exists()]
    # Tasks do edit tracked instructions, so those stay as they were committed.
    edited = git.paths("diff", "--name-only", "HEAD", "--", *names)
    tracked = [n for n in edited if not n.endswith(".md") and (worktree.folder / n).is_file()]
    untracked += [n for n in edited if not (worktree.folder / n).exists()]
    (directory / _MANIFEST).write_text(json.dumps({"untracked": untracked, "tracked": tracked}))
    patterns = "".join("/" + re.sub(r"([*?\[\\ ])", r"\\\1", name) + "\n" for name in untracked)
    (directory / _IGNORE).write_bytes(_user_ignores(worktree) + b"\n" + os.fsencode(patterns))
    if tracked:
        worktree.git.run("update-index", "--skip-worktree", "--", *tracked)
    for name in (*untracked, *tracked):
        for copy in (directory / _ORIGINALS / name, worktree.folder / name):
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(top / name, copy)
            if name in SETTINGS and confinement.is_confined():
                _remove_forge_tokens(copy)
    list_secrets(worktree, [*untracked, *tracked])


def list_secrets(worktree: Worktree, names: Iterable[str]) -> None:
    """Like `learn_secrets`, also for the `mesh` of a command in *worktree*."""
    secrets = learn_secrets(worktree.repository, names)
    if secrets and (directory := worktree.git_directory()):
        path = directory / masking.COPIED_FILE
        path.touch(0o600)
        known = path.read_bytes().splitlines()
        path.write_bytes(b"\n".join(sorted({*known, *map(str.encode, secrets)})))


def _remove_forge_tokens(copy: Path) -> None:
    if (kept := without_forge_tokens(data := copy.read_bytes())) != data:
        copy.chmod(0o600)
        copy.write_bytes(kept)


def learn_secrets(repository: Repository, names: Iterable[str]) -> list[str]:
    """
    Mask the secrets in the checkout's files *names* from now on, and return them.

    A value that the target's files contain is public, and often a common word such as `postgres`.
    """
    # Instructions are prose, in which a colon assigns nothing.
    paths = (repository.top / name for name in names if not name.endswith(".md"))
    values = sorted({value for path in paths for value in secrets_in(path)})
    if not masking.COPIED.issuperset(values):
        tracked = _tracked(repository, values)
        values = [value for value in values if value in masking.COPIED or value not in tracked]
        masking.COPIED.update(values)
    return values


def spare_tracked_values(repository: Repository, entries: Iterable[str]) -> None:
    """Stop masking the variables' values that the target has. *entries* are a run's NAME=VALUE."""
    variables = {name: value for name, _, value in (entry.partition("=") for entry in entries)}
    values = {*masking.secret_values(os.environ), *masking.secret_values(variables)}
    if new := sorted(value for value in values if value not in masking.IS_TRACKED):
        tracked = _tracked(repository, new)
        masking.IS_TRACKED.update({value: value in tracked for value in new})


def _tracked(repository: Repository, values: list[str]) -> set[str]:
    """Return the *values* that the target's files contain. Cost: one search of that tree."""
    via = ["origin", *repository.setting("mesh.via")][-1]
    places = (f"refs/remotes/{via}", "refs/heads")
    tips = (f"{at}/{name}" for name in repository.setting("mesh.target")[-1:] for at in places)
    tip = next(filter(None, map(repository.resolve, tips)), "HEAD")
    search = ("grep", "--no-color", "-FIho", "-f", "-", tip, "--")
    found = repository.git.run(*search, stdin="\n".join(values)).output
    return {value for value in values if value in found}


def copy_for_hooks(worktree: Worktree, hooks: Path) -> None:
    """Copy the untracked files that the hooks in the folder *hooks* may need, and `mesh.copy`."""
    repository = worktree.repository
    inside = os.path.relpath(repository.top / hooks, repository.top)
    named = list(repository.setting("mesh.copy"))
    if inside != ".":
        named.append(inside)
    learn_secrets(repository, repository.setting("mesh.copy"))
    literal = [f":(literal){name}" for name in named if _is_inside(worktree.folder, name)]
    for name in repository.git.paths("ls-files", "--others", "--", *_HOOK_FILES, *literal):
        source = repository.top / name
        copy = worktree.folder / name
        # The commit decides what is in the worktree, and its own files count.
        if source.is_file() and _is_inside(worktree.folder, name) and not os.path.lexists(copy):
            with suppress(FileExistsError, NotADirectoryError):
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, copy)


def environment(worktree: Worktree) -> dict[str, str]:
    """
    Return environment variables that make git ignore the files that `copy_in` added.

    Those files are copies from the user's checkout and may contain secrets, so they must not be
    committed. The variables also apply to the agent's own git commands, and let `mesh` mask them.
    """
    directory = worktree.git_directory()
    if directory is None or not (directory / _IGNORE).exists():
        return {}
    # This is how `git -c` passes settings on. Some agents drop variables named like *KEY*, which
    # rules out GIT_CONFIG_KEY_0.
    setting = f"core.excludesFile={directory / _IGNORE}".replace("'", "'\\''")
    inherited = os.environ.get("GIT_CONFIG_PARAMETERS", "")
    return {
        "GIT_CONFIG_PARAMETERS": f"{inherited} '{setting}'".strip(),
        masking.COPIED_VARIABLE: str(directory / masking.COPIED_FILE),
    }


def remove_copies(worktree: Worktree) -> list[Path]:
    """
    Remove the local files that `copy_in` copied into *worktree*.

    Copies that were edited are moved next to the worktree, and their new paths are returned.
    """
    directory = worktree.git_directory()
    if directory is None or not (directory / _MANIFEST).exists():
        return []
    copies: dict[str, list[str]] = json.loads((directory / _MANIFEST).read_text() or "{}")
    tracked = copies.get("tracked", [])
    edited = []
    for name in (*copies.get("untracked", []), *tracked):
        copy = worktree.folder / name
        original = directory / _ORIGINALS / name
        if not copy.is_file() or not original.exists() or not _is_inside(worktree.folder, name):
            continue
        if filecmp.cmp(copy, original, shallow=False):
            copy.unlink()
        else:
            kept = worktree.folder.with_name(f"{worktree.folder.name}.settings") / name
            kept.parent.mkdir(parents=True, exist_ok=True)
            edited.append(copy.replace(kept))
    if tracked:
        worktree.git.run("update-index", "--no-skip-worktree", "--", *tracked)
        worktree.git.run(*MECHANICAL, "checkout", "--", *tracked)
    (directory / _MANIFEST).unlink()
    for name in (_IGNORE, masking.COPIED_FILE):
        (directory / name).unlink(missing_ok=True)
    shutil.rmtree(directory / _ORIGINALS, ignore_errors=True)
    return edited


def _is_inside(folder: Path, name: str) -> bool:
    """Whether *name* is a relative path inside *folder* that passes through no symbolic link."""
    return not Path(name).is_absolute() and (folder / name).resolve() == folder / name


def _user_ignores(worktree: Worktree) -> bytes:
    configured = worktree.git.run("config", "--type=path", "core.excludesFile").output.strip()
    settings = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
    path = Path(configured) if configured else Path(settings) / "git" / "ignore"
    return path.read_bytes() if path.is_file() else b""
