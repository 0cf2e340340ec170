"""
A task's branch and its worktree, from the start of an attempt to the commit that ends it.

Nothing here discards work. What cannot go on the task's branch is kept on a branch named
`BRANCH.saved-COMMIT` or stays in its folder, and a note says where.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import batched
from typing import Final

from attrs import asdict, define, evolve, field, frozen

from mesh.core.branches import COMMITTED_NOTE, saved_branch, stash_prefix
from mesh.worker.confinement import is_confined
from mesh.worker.git.branches import completeness, conflicts, leaks, stashes
from mesh.worker.git.branches.change import AUTHORSHIP, Change
from mesh.worker.git.branches.conflicts import Unmerged
from mesh.worker.git.clones import references
from mesh.worker.git.clones.edited_trees import edited
from mesh.worker.git.clones.process import GitError
from mesh.worker.git.clones.repository import Difference, Repository
from mesh.worker.git.worktrees import ignored_files, local_files
from mesh.worker.git.worktrees.case_twins import case_twins
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.git.worktrees.worktree import name_files as name_files  # noqa: PLC0414 - re-exported
from mesh.worker.shell import mask

#: `CONTINUED/BRANCH` is the earlier work that the branch was last built from. Having been replayed
#: or rebased, the branch may replace that work on the server.
CONTINUED: Final = "refs/mesh/continued"

_OPENING_FILE: Final = "mesh-opening.json"
#: Unpublished commits named in one message.
_COMMITS_MAX: Final = 3
#: Paths per command line.
_PATHS_MAX: Final = 500


@frozen
class Opening:
    """
    What was there before the command, and so is not its work. It outlives a worker that is killed.

    Attributes:
        commit: The tip of the task's branch, after the worker's merges.
        branches: The user's own branches.
        modified: The submodules that the set-up command has changed.
        stash: The developer's, if the command can reach it.
        before_set_up: The tree of the worktree's files then, if a set-up command has begun.
        after_set_up: That tree once it has ended.
        ignored: The paths that git ignored then; None until the worktree is prepared.
    """

    commit: str
    branches: list[str]
    modified: list[str]
    stash: stashes.Stash = field(factory=dict)
    before_set_up: str | None = None
    after_set_up: str | None = None
    ignored: list[str] | None = None

    @classmethod
    def read(cls, worktree: Worktree) -> Opening | None:
        directory = worktree.git_directory()
        if directory is None:
            return None
        try:
            return cls(**json.loads((directory / _OPENING_FILE).read_text()))
        except OSError, ValueError, TypeError:
            return None

    def write(self, worktree: Worktree) -> None:
        if (directory := worktree.git_directory()) is not None:
            (directory / _OPENING_FILE).write_text(json.dumps(asdict(self)))

    def left_out(self, repository: Repository, tree: str) -> dict[str, Difference]:
        """Return the earlier state of each file that *tree* has as the set-up command left it."""
        before = self.before_set_up
        # If the set-up has not ended, no command has run since.
        after = self.after_set_up or tree
        if before is None or before == after:
            return {}
        # Git deletes such trees after some weeks.
        if not all(repository.git.succeeds("cat-file", "-e", it) for it in (before, after)):
            return {}
        changed_since = repository.differences(after, tree)
        earlier = repository.differences(after, before)
        return {path: state for path, state in earlier.items() if path not in changed_since}

    def borrowed(self, worktree: Worktree, commit: str) -> list[str]:
        """Return a few of the user's unpublished commits that the command put into *commit*."""
        repository = worktree.repository

        def unpublished(*tips: str) -> dict[str, str]:
            """Return the authorship of each commit."""
            listing = ("--stdin", f"--format={AUTHORSHIP}", "--not", "--remotes", self.commit, "--")
            wanted = "".join(f"{tip}\n" for tip in tips)
            lines = repository.git("rev-list", *listing, stdin=wanted).split("\n")
            return {
                head[len("commit ") :]: line
                for head, line in zip(lines[::2], lines[1::2], strict=False)
            }

        if commit == self.commit:
            return []
        tips = repository.references("refs/heads/")
        if not (users := unpublished(*(tips[name] for name in self.branches if name in tips))):
            return []
        made = worktree.commits_made()
        authored = set(unpublished(commit).values())
        return [
            found for found, author in users.items() if author in authored and found not in made
        ][:_COMMITS_MAX]


def one_line(title: str) -> str:
    """Make a title safe for a commit subject, where a line break could forge a trailer."""
    return " ".join("".join(c if c.isprintable() else " " for c in mask(title)).split())[:200]


@frozen
class Addition:
    """
    Work to bring into a task's branch before its command runs.

    Attributes:
        work: A commit to merge, or a change to replay without its bases.
        is_committed: False leaves a replayed change in the files, and out of the history.
    """

    work: str | Change
    message: str
    is_committed: bool = True


@define
class TaskBranch:
    """
    The git branch and worktree of one task in this clone. The caller holds the task's lock.

    Attributes:
        notes: Messages for the task's result on what was done besides the agent's own commits.
        target: The tip of the target, if the branch leaves this machine.
        stranded: Why work of this attempt is not on the task's branch, if any is not.
        stashes: The branches with the stashes of earlier attempts.
    """

    worktree: Worktree
    name: str
    title: str
    target: str | None = None
    notes: list[str] = field(factory=list)
    stranded: str | None = None
    opening: Opening | None = None
    stashes: list[str] = field(factory=list)
    #: Conflicts that are unresolved, but that the index does not list at the moment.
    _carried: Unmerged = field(factory=dict)
    _status: list[str] | None = None
    #: What the last snapshot has left out, as in `Opening.left_out`.
    _left_out: dict[str, Difference] = field(factory=dict)

    @property
    def repository(self) -> Repository:
        return self.worktree.repository

    def tip(self) -> str | None:
        return self.repository.resolve(f"refs/heads/{self.name}")

    def recover(self) -> None:
        """Commit or set aside whatever an earlier attempt left in the task's git worktree."""
        worktree = self.worktree
        if worktree.is_half_made():
            worktree.remove()
        if worktree.is_usable():
            self.opening = Opening.read(worktree)
            self.commit()
            self.stranded = None
            return
        listed = self.repository.worktrees() if worktree.is_registered() else {}
        registered = listed.get(worktree.folder, {})
        if worktree.folder.exists():
            self.notes.append(f"Moved a stale folder to {worktree.set_aside()}.")
        head = registered.get("HEAD", "")
        tip = self.tip()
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
            (self._tolerant() if start == tip else self.worktree).add(start, self.name)

    def build(self, additions: Sequence[Addition], earlier: str | None) -> list[str]:
        """
        Bring *additions* into the task's branch; return the files that have conflicts.

        These include the conflicts that *earlier*, the last attempt's commit, left unresolved. The
        last merge stays in progress if it conflicts. Those before it are committed as they are,
        because git can only have one merge in progress.
        """
        self._carried = conflicts.recorded(self.repository, earlier) if earlier else {}
        found: list[str] = []
        for addition in additions:
            work = addition.work
            message = addition.message
            if isinstance(work, str) and self.repository.contains(self.worktree.head(), work):
                continue
            if found:
                self._commit_files("Merge with unresolved conflicts")
            if isinstance(work, str):
                found = self.worktree.merge(work, message, "--ff", "--no-commit", "--no-squash")
            else:
                found = self.worktree.apply(work.base, work.commit)
            if not found and addition.is_committed:
                self._commit_files(message)
            elif not found:
                self.worktree.git("reset", "--quiet")
        conflicts.restore(self.worktree, self._carried)
        found = sorted({*found, *self._carried})
        self._carried = {}
        branches = self.repository.references("refs/heads/")
        users = [name for name in branches if not name.startswith("refs/heads/mesh/")]
        self.stashes = self._stashes(branches)
        modified = self.opening.modified if self.opening else []
        stash = {} if is_confined() else stashes.read(self.repository)
        self.mark(Opening(self.worktree.head(), users, modified, stash))
        return found

    @contextmanager
    def preparing(self, *, has_set_up: bool) -> Iterator[None]:
        """Keep what the block does in the worktree from counting as the task's work."""
        assert self.opening is not None
        if has_set_up:
            self.mark(evolve(self.opening, before_set_up=self._hiding_copies().write_tree()))
        yield
        worktree = self._hiding_copies()
        after = worktree.write_tree() if has_set_up else None
        self.mark(evolve(self.opening, after_set_up=after, ignored=ignored_files.listed(worktree)))
        ignored_files.bring_back(worktree)

    def mark(self, opening: Opening) -> None:
        self.opening = opening
        opening.write(self.worktree)

    def snapshot(self) -> str:
        """
        Return a commit of the worktree's current files, leaving HEAD and the index unchanged.

        It lacks the changes to files with secrets. Raises GitError if it must not be published.
        """
        commit = self._snapshot(f"Checkpoint: {one_line(self.title)}")[0]
        if reason := self._borrowing(commit):
            raise GitError(reason)
        leak = self._leak(commit)
        return leak.clean if leak else commit

    def commit(self, base: str | None = None) -> str:
        """
        Commit all work in the worktree to the task's branch, and return the branch's new tip.

        Work on a detached HEAD or another branch is merged in; if it conflicts, see `stranded`.
        Repositories that were created since *base* are committed as files. Commits with a secret
        are replaced.
        """
        tip = self._commit_work(base)
        if self.opening is not None and stashes.restore(self.repository, self.opening.stash):
            self.notes.append("Restored the entries that had left the developer's stash.")
        if self.worktree.is_usable():
            self._clear_up()
        if (leak := self._leak(tip)) is None:
            return tip
        kept = self._keep_local(tip)
        if self.worktree.is_usable():
            self._switch(leak.clean)
        else:
            self.repository.set_reference(f"refs/heads/{self.name}", leak.clean)
        self.notes.append(
            f"A secret was in {name_files(leak.places)}. The commits with it stay in this clone, "
            f"on the branch {kept}."
        )
        if leak.withheld:
            self.stranded = leaks.explanation(leak.withheld)
        return leak.clean

    def _clear_up(self) -> None:
        """Deal with the files that the branch does not hold: the set-up's, and ignored ones."""
        opening = self.opening
        if opening is None:
            return
        if left_out := sorted(self._left_out):
            self.notes.append(f"Left out what the set-up has changed: {name_files(left_out)}")
            added = [path for path in left_out if not int(self._left_out[path].mode)]
            for paths in batched(added, _PATHS_MAX, strict=False):
                self.worktree.git(
                    "--literal-pathspecs", "clean", "--quiet", "--force", "--", *paths
                )
        if opening.ignored is not None and (
            kept := ignored_files.keep(self.worktree, opening.ignored)
        ):
            self.notes.append(
                f"Git ignores these new files, so they are not part of the change: "
                f"{name_files(kept)}. They are in {ignored_files.place(self.worktree)}."
            )
        self.mark(evolve(opening, before_set_up=None, after_set_up=None, ignored=None))

    def _leak(self, commit: str) -> leaks.Leak | None:
        if self.target is None:
            return None
        return leaks.find_leak(self.repository, commit, self.target, one_line(self.title) or "Work")

    def _keep_local(self, commit: str) -> str:
        # Not a name under mesh/, which a later attempt could be told to continue.
        kept = f"unpublished/{self.name}-{commit[:12]}"
        self.repository.set_reference(f"refs/heads/{kept}", commit)
        return kept

    def _commit_work(self, base: str | None) -> str:
        tip = self.tip()
        self._status = None
        if not self.worktree.is_usable() and tip is not None:
            self.notes.append(
                f"The command removed or damaged its worktree {self.worktree.folder}."
            )
            return tip
        self._unlock()
        if base is not None:
            self.notes += completeness.absorb_repositories(self.worktree, base)
        for path in local_files.remove_copies(self.worktree):
            self.notes.append(f"An edited copy of local settings was not committed: {path}")
        is_attached = self._is_attached()
        commit, files = self._snapshot(one_line(self.title) or "Uncommitted changes")
        if files:
            self.notes.append(f"{COMMITTED_NOTE}{self.name}: {name_files(files)}")
        if (directory := self.worktree.git_directory()) and any(directory.glob("rebase-*")):
            self.worktree.git.run("rebase", "--quit")
        if self.opening is not None and (reason := self._borrowing(commit, tip)):
            kept = self._keep_local(commit)
            self._tolerant().switch(commit)
            self._switch(self.opening.commit)
            self.stranded = reason
            self.notes.append(f"This attempt's work stays in this clone, on the branch {kept}.")
            return self.opening.commit
        if is_attached or tip is None or self.repository.contains(commit, tip):
            self._switch(commit)
            return commit
        # The command worked on a detached HEAD or on another branch.
        saved = saved_branch(self.name, commit)
        self.repository.set_reference(f"refs/heads/{saved}", commit)
        self._switch(commit, branch=saved)
        self._switch(tip)
        message = "Merge work from outside the task's branch"
        if self.worktree.merge(commit, message, "--ff", "--no-commit", "--no-squash"):
            self._switch(tip)
            self.stranded = f"work on the branch {saved} conflicts with the task's branch"
            self.notes.append(f"Work that conflicts with {self.name} is on the branch {saved}.")
        else:
            self._carried = conflicts.recorded(self.repository, commit)
            self._commit_files(message)
            self.repository.git("update-ref", "-d", f"refs/heads/{saved}")
        return self.worktree.head()

    def rejoin(self, bases: Sequence[str]) -> str:
        """Make *bases* ancestors again without changing a file; return the branch's new tip."""
        head = self.worktree.head()
        unresolved = conflicts.trailers(conflicts.recorded(self.repository, head))
        tree = self.repository.git("rev-parse", f"{head}^{{tree}}")
        message = f"Merge the bases that a rebase has copied\n{unresolved}"
        self._switch(commit := self.repository.commit_tree(tree, [head, *bases], message))
        return commit

    def close(self) -> None:
        """Remove the task's worktree, unless it contains work that is not on the task's branch."""
        worktree = self.worktree
        branches = self.repository.references("refs/heads/mesh/") if is_confined() else {}
        for name in self._stashes(branches):
            if name not in self.stashes:
                self.notes.append(f"A stash that the command left is on the branch {name}.")
        if worktree.is_usable() and (unsaved := self._unsaved()):
            self.notes.append(
                f"Kept {worktree.folder}: the branch does not hold the contents of "
                f"{name_files(unsaved)}."
            )
        elif worktree.is_usable() or not worktree.folder.exists():
            worktree.remove()

    def _stashes(self, branches: Iterable[str]) -> list[str]:
        names = (reference.removeprefix("refs/heads/") for reference in branches)
        return [name for name in names if name.startswith(stash_prefix(self.worktree.folder.name))]

    def _unlock(self) -> None:
        """Repair what a killed git leaves. No command runs in the worktree any more."""
        if (directory := self.worktree.git_directory()) is None:
            return
        if self.name.startswith("mesh/"):
            references.unlock(self.repository, f"refs/heads/{self.name}")
        for lock in directory.glob("*.lock"):
            lock.unlink(missing_ok=True)
        if (index := directory / "index").exists() and not index.stat().st_size:
            index.unlink()
            self.worktree.git("read-tree", "HEAD")

    def status(self) -> list[str]:
        """Return what `git status` lists after `commit`. Git scans all files for it, so once."""
        if self._status is None:
            listing = ("--porcelain", "-unormal", "--ignore-submodules=none")
            self._status = self.worktree.git.paths("status", *listing)
        return self._status

    def _unsaved(self) -> list[str]:
        """
        Return the paths in the worktree whose changes the task's branch cannot contain.

        These are modified submodules and nested repositories.
        """
        git = self.worktree.git
        opened_at = self.opening.commit if self.opening else "HEAD"
        moved = completeness.moved_pointers(self.worktree, opened_at, "HEAD")
        changed = {entry[3:] for entry in self.status()}
        if changed:
            changed -= case_twins(self.worktree.folder, git.paths("ls-files"))
        return sorted({*changed, *moved})

    def _borrowing(self, *commits: str | None) -> str | None:
        """Return why *commits* must stay local, if they contain the user's unpublished work."""
        opening = self.opening
        if opening is None or self.target is None:
            return None
        for commit in filter(None, commits):
            if borrowed := opening.borrowed(self.worktree, commit):
                names = ", ".join(found[:12] for found in borrowed)
                return (
                    f"the work contains unpublished commits of a local branch: {names}. Merge only "
                    "published commits, such as a remote's branch"
                )
            if stashes.is_used(self.repository, opening.stash, opening.commit, commit):
                return (
                    "the work contains changes from the developer's stash, which all worktrees "
                    "share. Do not use `git stash`"
                )
        return None

    def _commit_files(self, message: str) -> None:
        commit, _ = self._snapshot(message)
        self._carried = conflicts.recorded(self.repository, commit)
        self._switch(commit)

    def _snapshot(self, message: str) -> tuple[str, list[str]]:
        """
        Return a commit of the worktree's files, and the files in which it differs from HEAD.

        The commit is HEAD itself if nothing has changed. No branch is moved.
        """
        worktree = self._hiding_copies()
        head = worktree.head()
        tree = worktree.write_tree()
        self._left_out = self.opening.left_out(self.repository, tree) if self.opening else {}
        if self._left_out:
            tree = edited(self.repository, tree, self._left_out)
        merging = worktree.merging()
        files = self.repository.changed_files(head, tree)
        unresolved = {**self._carried, **conflicts.unresolved(worktree, tree)}
        if not files and not merging and unresolved == conflicts.recorded(self.repository, head):
            return head, []
        if merging:
            files = _common(files, self.repository.changed_files(merging[0], tree))
        message = f"{message}\n{conflicts.trailers(unresolved)}"
        return self.repository.commit_tree(tree, [head, *merging], message), files

    def _hiding_copies(self) -> Worktree:
        """Return the worktree in which git ignores the copies of the user's local files."""
        git = self.repository.git.using(**local_files.environment(self.worktree))
        return evolve(self.worktree, repository=evolve(self.repository, git=git))

    def _is_attached(self) -> bool:
        return self.worktree.branch() == f"refs/heads/{self.name}"

    def _switch(self, commit: str, branch: str | None = None) -> None:
        """
        Reset the task's branch (or *branch*) to *commit* and check it out, ending any merge.

        Uncommitted changes are discarded, so they must have been saved.
        """
        self._tolerant().switch(commit, branch or self.name)

    def _tolerant(self) -> Worktree:
        """Return the worktree for checking out own work, which may have a dangling LFS pointer."""
        git = self.repository.git.using(GIT_LFS_SKIP_DOWNLOAD_ERRORS="1")
        return evolve(self.worktree, repository=evolve(self.repository, git=git))

    def _save(self, commit: str) -> None:
        saved = saved_branch(self.name, commit)
        self.repository.set_reference(f"refs/heads/{saved}", commit)
        self.notes.append(f"Commits of an earlier attempt are on the branch {saved}.")


def _common(first: Iterable[str], second: Iterable[str]) -> list[str]:
    return sorted(set(first).intersection(second))
