"""
A private git directory for a confined command.

The command sees a repository of its own that borrows the clone's objects, read-only. Git works in
full there, stashes and branches included, and nothing that the command writes is ever used as
configuration. The worker takes back only objects whose hash it has verified, the worktree's state,
the task's branch and its stashes. It reads regular files only, and follows no link.

With a partly writable `.git`, the command could delete loose objects, move other tasks' branches,
and plant links where the worker writes.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import stat
import subprocess
import threading
import zlib
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from attrs import define, field

from mesh.core import reflog
from mesh.core.branches import stash_prefix
from mesh.features.processes.bubblewrap import Mount
from mesh.observe.masking import COPIED_FILE
from mesh.storage.replacing import replacing
from mesh.worker.git.clones.process import GIT, MECHANICAL, Git, GitError, is_commit_id
from mesh.worker.git.clones.project_values import STATE_FILE
from mesh.worker.sandbox.layout import Layout

#: Where a cell sees the clone's objects.
_OBJECTS: Final = Path("/run/mesh/objects")
#: The state of a worktree that passes in both directions, besides HEAD.
_STATE: Final = re.compile(
    r"index|sharedindex\.\w+|MERGE_(HEAD|MSG|MODE)|(CHERRY_PICK|REVERT|REBASE)_HEAD"
    r"|rebase-merge|rebase-apply|sequencer"
)
#: What git and `mesh` read besides, relative to the worktree's and to the shared git directory.
_OWN_FILES: Final = ("mesh-ignore", COPIED_FILE, "info/sparse-checkout")
_SHARED_FILES: Final = ("info/exclude", "info/attributes", "shallow", "mesh/project", STATE_FILE)
#: The settings that a cell gets. Credentials are in others, such as `http` and `url`.
_SETTINGS: Final = re.compile(
    r"(?!core\.(worktree|bare|fsmonitor|sshcommand|askpass)|extensions\.(refstorage|worktreeconfig))"
    r"(core|extensions|user|init|branch|remote|submodule|filter|diff|merge|pull|rebase|apply)\..*"
    r"|hook\..*|mesh\.(setup|checktimeout|previoushookspath)"
)
_URL_LOGIN: Final = re.compile(r"(?<=://)[^/@\s]*@")
_LOOSE: Final = re.compile(r"[0-9a-f]{2}/([0-9a-f]{38}|[0-9a-f]{62})")
_LARGE: Final = re.compile(r"lfs/objects/(\w\w)/(\w\w)/\1\2[0-9a-f]{60}")
#: The latest stashes of one command that are kept. A guess.
_STASHES_MAX: Final = 20
_CHUNK_BYTES: Final = 256 * 1024
_TEXT_BYTES_MAX: Final = 64 * 1024 * 1024


def git_settings(folder: Path) -> list[tuple[str, str]]:
    """Return the clone's settings, system and global ones included, that hold no credentials."""
    listed = Git(folder).run("config", "-z", "-l").output
    entries = (entry.partition("\n") for entry in listed.split("\0"))
    return [
        (key, _URL_LOGIN.sub("", value) if has_value else "true")
        for key, has_value, value in entries
        if _SETTINGS.fullmatch(key)
    ]


def named_files(layout: Layout, settings: list[tuple[str, str]]) -> list[Path]:
    """Return the hooks and the other files outside the worktree that git's *settings* name."""

    def named(*keys: str) -> list[Path]:
        paths = (Path(os.path.expanduser(value)) for key, value in settings if key in keys)  # noqa: PTH111
        return [path for path in paths if path.is_absolute()]

    folders = named("core.hookspath", "mesh.previoushookspath")
    folders += [layout.common / "hooks"] if layout.is_linked else []
    folders = [f for f in folders if layout.common in f.parents or not f.is_relative_to(layout.top)]
    links = [hook.resolve() for folder in folders for hook in folder.glob("*") if hook.is_symlink()]
    files = named("core.excludesfile", "core.attributesfile")
    files += [Path.home() / ".config/git" / name for name in ("ignore", "attributes")]
    hooks = (value for key, value in settings if re.fullmatch(r"hook\..+\.command", key))
    words = (os.path.expanduser(word) for hook in hooks for word in hook.split()[:2])  # noqa: PTH111
    files += [Path(word) for word in words if word[0] == "/" and os.path.isfile(word)]  # noqa: PTH113
    outside = [path for path in (*links, *files) if not path.is_relative_to(layout.top)]
    return [path for path in (*folders, *outside) if path.exists()]


def config_text(settings: list[tuple[str, str]]) -> str:
    def quoted(text: str) -> str:
        return '"' + re.sub(r'[\\"]', r"\\\g<0>", text).replace("\n", r"\n") + '"'

    lines = []
    for key, value in [*settings, ("gc.auto", "0"), ("maintenance.auto", "false")]:
        section, _, rest = key.partition(".")
        subsection, dot, name = rest.rpartition(".")
        header = f"{section} {quoted(subsection)}" if dot else section
        lines.append(f"[{header}]\n\t{name} = {quoted(value)}\n")
    return "".join(lines)


@define(eq=False)
class GitView:
    """The private git directory *path* of the worktree that *layout* describes."""

    layout: Layout
    path: Path
    _lock: threading.Lock = field(factory=threading.Lock)
    #: What both sides last had in common: the task's branches, HEAD, and the state's files.
    _branches: dict[str, str] = field(factory=dict)
    _head: str = ""
    _state: dict[Path, tuple[int, ...]] = field(factory=dict)
    _imported: set[Path] = field(factory=set)
    _own_branch: str = ""

    @property
    def _git(self) -> Git:
        return Git(self.layout.top, {"GIT_DIR": str(self.layout.directory)})

    def create(self, config: str) -> list[Mount]:
        """Fill the directory from the clone; return the mounts that put it in place."""
        layout = self.layout
        path = self.path
        for name in ("objects/info", "refs", "hooks"):
            (path / name).mkdir(parents=True)
        (path / "objects/info/alternates").write_text(f"{_OBJECTS}\n")
        (path / "config").write_bytes(os.fsencode(config))
        self._copy_references()
        own = (*_OWN_FILES, *map(str, self._state_in(layout.directory)))
        hooks = (f"hooks/{hook.name}" for hook in (layout.common / "hooks").glob("*"))
        shared = (*_SHARED_FILES, *(name for name in hooks if not name.endswith(".sample")))
        sources = {Path(name): layout.directory for name in own}
        sources |= {Path(name): layout.common for name in shared}
        for file, folder in sources.items():
            if (folder / file).is_file():
                (path / file).parent.mkdir(parents=True, exist_ok=True)
                # With its modification time, by which git detects files changed in that instant.
                shutil.copy2(folder / file, path / file, follow_symlinks=layout.is_linked)
        self._state = self._state_in(path)
        return [
            Mount(layout.directory, "write", path),
            Mount(_OBJECTS, source=layout.common / "objects"),
            # Git LFS looks next to borrowed objects for content to borrow.
            Mount(_OBJECTS.with_name("lfs") / "objects", source=layout.common / "lfs/objects"),
            *map(Mount, layout.borrowed_objects()),
            *map(Mount, layout.pointers()[:1]),
            *layout.submodules(),
        ]

    def _copy_references(self) -> None:
        lines = self._git.run("show-ref", "--head").output.splitlines()
        references = {name: commit for commit, _, name in (line.partition(" ") for line in lines)}
        references.pop("refs/stash", None)
        detached = references.pop("HEAD", "")
        head = os.fsdecode((self.layout.directory / "HEAD").read_bytes())
        if head.startswith("ref: refs/heads/.invalid"):  # The clone uses reftable.
            head = "ref: " + self._git.run("symbolic-ref", "-q", "HEAD").output
        self._own_branch = head.partition("ref: ")[2].strip()
        self._head = f"ref: {self._own_branch}" if self._own_branch else detached
        self._branches = {name: references[name] for name in filter(self._is_own, references)}
        packed = "".join(f"{commit} {name}\n" for name, commit in references.items())
        (self.path / "packed-refs").write_bytes(os.fsencode(packed))
        (self.path / "HEAD").write_bytes(os.fsencode(f"{self._head}\n"))

    def _state_in(self, directory: Path) -> dict[Path, tuple[int, ...]]:
        names = [*filter(_STATE.fullmatch, (entry.name for entry in directory.iterdir()))]
        # The reflog tells the worker which commits the command has made.
        names += [] if self.layout.is_users else ["logs/HEAD"]
        return {path: seen for name in names for path, seen in _files(directory, name).items()}

    def _is_own(self, reference: str) -> bool:
        prefix = self.layout.branch_prefix
        return reference.startswith(prefix) if prefix else reference == self._own_branch

    def take_back(self) -> None:
        """
        Bring the command's work so far into the clone. The command may still be running.

        Raises GitError if its commits are incomplete, or the branch has moved in the clone too.
        """
        with self._lock:
            # References first: the objects that they need were written before them.
            references = self._references()
            state = self._state_in(self.path)
            head = self._text(Path("HEAD")).strip()
            self._import_objects()
            for name, commit in references.items():
                if self._is_own(name) and commit != self._branches.get(name):
                    self._move_branch(name, commit)
            branch = head.removeprefix("ref: ")
            is_own = self._is_own(branch) and branch in references
            head = f"ref: {branch}" if is_own else references.get(branch, head)
            if head != self._head and is_own:
                self._git("symbolic-ref", "HEAD", branch)
            elif head != self._head and is_commit_id(head):
                self._require_complete(head)
                self._git(*MECHANICAL, "update-ref", "--no-deref", "HEAD", head)
            self._head = head
            self._import_state(state)

    def close(self) -> None:
        """Take back the work of a command that has ended. Raises GitError as `take_back` does."""
        try:
            self.take_back()
        finally:
            self._keep_stashes()

    def _keep_stashes(self) -> None:
        """
        Put each stash of a task on a branch, as when a hook was stopped before it could pop one.

        It is not applied, since the command may have meant to discard those changes.
        """
        top = self._references().get("refs/stash")
        if top is None or self.layout.branch_prefix is None:
            return
        logged = re.findall(r"(?m)^\w+ (\w+) ", self._text(Path("logs/refs/stash")))
        for commit in filter(is_commit_id, dict.fromkeys((*logged[-_STASHES_MAX:], top))):
            self._require_complete(commit)
            name = f"refs/heads/{stash_prefix(self.layout.top.name)}{commit[:12]}"
            self._git(*MECHANICAL, "update-ref", name, commit)

    def _references(self) -> dict[str, str]:
        lines = self._text(Path("packed-refs")).splitlines()
        found = {name: commit for commit, _, name in (line.partition(" ") for line in lines)}
        for name in _files(self.path, "refs"):
            found[str(name)] = self._text(name).strip()
        return {
            name: commit
            for name, commit in found.items()
            if is_commit_id(commit) and not name.endswith(".lock")
        }

    def _text(self, name: Path) -> str:
        with _opened(self.path, name) as file:
            return "" if file is None else os.fsdecode(file.read(_TEXT_BYTES_MAX))

    def _require_complete(self, commit: str) -> None:
        # The HEAD of another worktree is unreadable while that one is being created.
        known = ("--not", "--single-worktree", "--all")
        self._git("rev-list", "--objects", "--quiet", f"{commit}^{{commit}}", *known)

    def _move_branch(self, name: str, commit: str) -> None:
        self._require_complete(commit)
        update = (*MECHANICAL, "update-ref", "-m", reflog.CONFINED)
        before = self._branches.get(name, "")
        if not self._git.succeeds(*update, name, commit, before):
            saved = f"mesh/saved-{commit[:12]}"
            self._git(*update, f"refs/heads/{saved}", commit)
            raise GitError(f"{name} has moved meanwhile, so the command's commits are on {saved}")
        self._branches[name] = commit

    def _import_objects(self) -> None:
        found = {*_files(self.path, "objects"), *_files(self.path, "lfs/objects")}
        for name in found - self._imported:
            inner = "/".join(name.parts[1:])
            target = self.layout.common / name
            with _opened(self.path, name) as file:
                if file is None or target.exists():
                    continue
                if _LOOSE.fullmatch(inner):
                    _import_loose(file, target)
                elif _LARGE.fullmatch(str(name)):
                    _import_large(file, target)
                elif re.fullmatch(r"pack/pack-\w+\.pack", inner):
                    command = (GIT, f"--git-dir={self.layout.common}", "index-pack", "--stdin")
                    subprocess.run(command, stdin=file, capture_output=True, check=False)  # noqa: S603
            self._imported.add(name)

    def _import_state(self, state: dict[Path, tuple[int, ...]]) -> None:
        directory = self.layout.directory
        for name in self._state.keys() - state.keys():
            (directory / name).unlink(missing_ok=True)
            for parent in name.parents[:-1]:
                with suppress(OSError):
                    (directory / parent).rmdir()
        for name in (name for name in state if state[name] != self._state.get(name)):
            with _opened(self.path, name) as file:
                if file is not None:
                    with _replacing(directory / name) as copy:
                        shutil.copyfileobj(file, copy)
                    os.utime(directory / name, ns=(state[name][0], state[name][0]))
        self._state = state


def _files(root: Path, name: str) -> dict[Path, tuple[int, ...]]:
    """Return the regular files at or below *name*, with the time, size and inode of each."""
    found: dict[Path, tuple[int, ...]] = {}
    pending = [Path(name)]
    while pending:
        with suppress(OSError):
            status = (root / (path := pending.pop())).lstat()
            if stat.S_ISREG(status.st_mode):
                found[path] = (status.st_mtime_ns, status.st_size, status.st_ino)
            elif stat.S_ISDIR(status.st_mode):
                pending += [path / entry.name for entry in (root / path).iterdir()]
    return found


@contextmanager
def _opened(root: Path, name: Path) -> Iterator[BinaryIO | None]:
    """Open a regular file below *root* without following any link; None if there is none."""
    handle = os.open(root, os.O_RDONLY)
    file = None
    try:
        with suppress(OSError):
            for part in name.parts:
                inner = os.open(part, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=handle)
                os.close(handle)
                handle = inner
            if stat.S_ISREG(os.fstat(handle).st_mode):
                file = os.fdopen(handle, "rb", closefd=False)
        yield file
    finally:
        os.close(handle)


def _replacing(target: Path, mode: int = 0o644) -> AbstractContextManager[BinaryIO]:
    """Begin to replace a file of git's. `git gc` deletes a leftover draft by its name."""
    target.parent.mkdir(parents=True, exist_ok=True)
    return replacing(target, mode=mode, draft_name=f"tmp_obj_{os.urandom(4).hex()}")


def _import_large(file: BinaryIO, target: Path) -> None:
    """Copy a Git LFS object into the clone, unless its content does not have its name's hash."""
    digest = hashlib.sha256()
    with suppress(ValueError), _replacing(target) as copy:
        while data := file.read(_CHUNK_BYTES):
            digest.update(data)
            copy.write(data)
        if digest.hexdigest() != target.name:
            raise ValueError


def _import_loose(file: BinaryIO, target: Path) -> None:
    """Copy a loose object into the clone, unless its content does not have the hash in its name."""
    name = target.parent.name + target.name
    digest = hashlib.new("sha1" if len(name) == 40 else "sha256")
    inflater = zlib.decompressobj()
    with suppress(zlib.error), _replacing(target, 0o444) as copy:
        while not inflater.eof and (data := file.read(_CHUNK_BYTES)):
            copy.write(data)
            while data and not inflater.eof:
                digest.update(inflater.decompress(data, _CHUNK_BYTES))
                data = inflater.unconsumed_tail
        if not inflater.eof or inflater.unused_data or digest.hexdigest() != name:
            raise zlib.error
