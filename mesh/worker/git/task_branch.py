"""
A task's branch and its worktree, from the start of an attempt to the commit that ends it.

Nothing here discards work. What cannot go on the task's branch is kept on a branch named
`BRANCH.saved-COMMIT` or stays in its folder, and a note says where.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from attrs import define, evolve, field

from mesh.worker.git import local_files
from mesh.worker.git.process import MECHANICAL, valid_unicode
from mesh.worker.git.repository import Repository
from mesh.worker.git.worktree import Worktree

#: Characters of a task's id by which its branches and its folder are named.
ID_CHARACTERS: Final = 8
_SLUG_CHARACTERS: Final = 40
#: File names in one message.
_NAMES_MAX: Final = 20
_GITLINK: Final = "160000"


def prefix_of(task_id: str) -> str:
    """Return the common prefix of the names of a task's git branches, such as `mesh/4ozx4c3n`."""
    return f"mesh/{task_id[:ID_CHARACTERS]}"


def branch_of(task_id: str, title: str) -> str:
    """Return the name of a task's git branch, such as `mesh/4ozx4c3n-draw-the-logo`."""
    words = "".join(c if c.isascii() and c.isalnum() else " " for c in title.lower()).split()
    slug = "-".join(words)[:_SLUG_CHARACTERS].strip("-")
    return f"{prefix_of(task_id)}-{slug}".rstrip("-")


def one_line(title: str) -> str:
    """Make a title safe for a commit subject, where a line break could forge a trailer."""
    return " ".join("".join(c if c.isprintable() else " " for c in title).split())[:200]


def name_files(paths: Sequence[str]) -> str:
    more = f" and {len(paths) - _NAMES_MAX} more" if len(paths) > _NAMES_MAX else ""
    return valid_unicode(", ".join(paths[:_NAMES_MAX])) + more


@define
class TaskBranch:
    """
    The git branch and worktree of one task in this clone. The caller holds the task's lock.

    Attributes:
        notes: Messages for the task's result on what was done besides the agent's own commits.
        stranded: A branch with work of this attempt that could not be merged into the task's.
    """

    worktree: Worktree
    name: str
    title: str
    notes: list[str] = field(factory=list)
    stranded: str | None = None
    _opened_at: str | None = None

    @property
    def repository(self) -> Repository:
        return self.worktree.repository

    def tip(self) -> str | None:
        return self.repository.resolve(f"refs/heads/{self.name}")

    def recover(self) -> None:
        """Commit or set aside whatever an earlier attempt left in the task's git worktree."""
        worktree = self.worktree
        if (directory := worktree.git_directory()) is not None and worktree.is_usable():
            (directory / "index.lock").unlink(missing_ok=True)
            self.commit()
            self.stranded = None
            return
        registered = self.repository.worktrees().get(worktree.folder, {})
        if worktree.folder.exists():
            self.notes.append(f"Moved a stale folder to {worktree.set_aside()}.")
        head, tip = registered.get("HEAD", ""), self.tip()
        if self.repository.has(head) and not (tip and self.repository.contains(tip, head)):
            self._save(head)
        if registered:
            worktree.remove()

    def open(self, start: str) -> None:
        """Check out the task's branch at commit *start*, saving any commits that this drops."""
        tip = self.tip()
        if tip is not None and not self.repository.contains(start, tip):
            self._save(tip)
        if self.worktree.is_usable():
            self._switch(start)
        else:
            self.worktree.add(start, self.name)

    def merge(self, commits: Mapping[str, str]) -> list[str]:
        """
        Merge *commits* (descriptions by id) into the task's branch; return conflicting files.

        The last merge stays in progress if it conflicts. Earlier ones are committed with their
        conflict markers, because git can only have one merge in progress.
        """
        conflicts: list[str] = []
        is_merging = False
        for commit, description in commits.items():
            if self.repository.contains(self.worktree.head(), commit):
                continue
            if is_merging:
                self._switch(self._snapshot("Merge with unresolved conflicts")[0])
            found = self.worktree.merge(commit, f"Merge {one_line(description)}", "--ff")
            conflicts += [path for path in found if path not in conflicts]
            is_merging = bool(found)
        self._opened_at = self.worktree.head()
        return conflicts

    def snapshot(self) -> str:
        """Return a commit of the worktree's current files, leaving HEAD and the index unchanged."""
        return self._snapshot(f"Checkpoint: {one_line(self.title)}")[0]

    def commit(self) -> str:
        """
        Commit all work in the worktree to the task's branch, and return the branch's new tip.

        Work on a detached HEAD or another branch is merged in; if it conflicts, see `stranded`.
        """
        tip = self.tip()
        if not self.worktree.is_usable() and tip is not None:
            self.notes.append(
                f"The command removed or damaged its worktree {self.worktree.folder}."
            )
            return tip
        for path in local_files.remove_copies(self.worktree):
            self.notes.append(f"An edited copy of local settings was not committed: {path}")
        is_attached = self._is_attached()
        commit, files = self._snapshot(one_line(self.title) or "Uncommitted changes")
        if files:
            self.notes.append(f"Committed leftover changes to {self.name}: {name_files(files)}")
        self.worktree.git.run("rebase", "--quit")
        if is_attached or tip is None or self.repository.contains(commit, tip):
            self._switch(commit)
            return commit
        # The command worked on a detached HEAD or on another branch.
        saved = f"{self.name}.saved-{commit[:12]}"
        self.repository.set_reference(f"refs/heads/{saved}", commit)
        self._switch(commit, branch=saved)
        self._switch(tip)
        if self.worktree.merge(commit, "Merge work from outside the task's branch", "--ff"):
            self._switch(tip)
            self.stranded = saved
            self.notes.append(f"Work that conflicts with {self.name} is on the branch {saved}.")
        else:
            self.repository.git("update-ref", "-d", f"refs/heads/{saved}")
        return self.worktree.head()

    def close(self) -> None:
        """Remove the task's worktree, unless it contains work that is not on the task's branch."""
        worktree = self.worktree
        if worktree.is_usable() and (unsaved := self._unsaved()):
            self.notes.append(
                f"Kept {worktree.folder}: the branch does not hold the contents of "
                f"{name_files(unsaved)}."
            )
        elif worktree.is_usable() or not worktree.folder.exists():
            worktree.remove()

    def _unsaved(self) -> list[str]:
        """
        Return the paths in the worktree whose changes the task's branch cannot contain.

        These are modified submodules and nested repositories.
        """
        git = self.worktree.git
        status = git.paths("status", "--porcelain", "-unormal", "--ignore-submodules=none")
        raw = git.paths("diff-tree", "-r", self._opened_at or "HEAD", "HEAD")
        changes = zip(raw[::2], raw[1::2], strict=True)
        moved = [path for modes, path in changes if modes.split()[1] == _GITLINK]
        return sorted({*(entry[3:] for entry in status), *moved})

    def _snapshot(self, message: str) -> tuple[str, list[str]]:
        """
        Return a commit of the worktree's files, and the files in which it differs from HEAD.

        The commit is HEAD itself if nothing has changed. No branch is moved.
        """
        git = self.repository.git.using(**local_files.environment(self.worktree))
        worktree = evolve(self.worktree, repository=evolve(self.repository, git=git))
        head, tree = worktree.head(), worktree.write_tree()
        merging = worktree.git.run("rev-parse", "-q", "--verify", "MERGE_HEAD").output.split()
        files = self.repository.changed_files(head, tree)
        if not files and not merging:
            return head, []
        if merging:
            files = _common(files, self.repository.changed_files(merging[0], tree))
        return self.repository.commit_tree(tree, [head, *merging], f"{message}\n"), files

    def _is_attached(self) -> bool:
        return self.worktree.git.run("symbolic-ref", "HEAD").output == f"refs/heads/{self.name}\n"

    def _switch(self, commit: str, branch: str | None = None) -> None:
        """
        Reset the task's branch (or *branch*) to *commit* and check it out, ending any merge.

        Uncommitted changes are discarded, so they must have been saved.
        """
        arguments = ("checkout", "--quiet", "--force", "-B", branch or self.name, commit, "--")
        with self.repository.lock("worktrees"):
            self.worktree.git(*MECHANICAL, *arguments)

    def _save(self, commit: str) -> None:
        saved = f"{self.name}.saved-{commit[:12]}"
        self.repository.set_reference(f"refs/heads/{saved}", commit)
        self.notes.append(f"Commits of an earlier attempt are on the branch {saved}.")


def _common(first: Iterable[str], second: Iterable[str]) -> list[str]:
    return sorted(set(first).intersection(second))
