"""
Making as few pushes as possible, within the clone's rate.

Several changes go in one push where they can: a landing takes the deletion of its task's branches
along, and tasks' branches that wait at the same time go together. Servers differ in what they allow
of that, so a combined push is only a first try. If it fails, each change is pushed alone, and only
that answer is reported.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from attrs import define, field

from mesh.core.backoff import Backoff
from mesh.worker.git.clones.process import Result
from mesh.worker.git.remotes import failures

if TYPE_CHECKING:
    from mesh.worker.git.remotes.server_link import ServerLink

#: The branches in one push. This is GitHub's default, where a repository limits them.
BRANCHES_MAX: Final = 5
#: After a server has refused a combined push, changes go alone for this long. It doubles.
ALONE_S: Final = 300.0
ALONE_S_MAX: Final = 86_400.0
OPTIONS: Final = ("--porcelain", "--no-verify", "--no-follow-tags", "--no-recurse-submodules")
#: Lines of `git push --porcelain`: a branch that is as wanted, and one that git itself held back.
_ACCEPTED: Final = re.compile(r"(?m)^[ +*=-]\t[^\t]*:refs/heads/([^\t]+)\t")
_HELD_BACK: Final = re.compile(r"(?m)^!\t[^\t]*\t\[rejected\]")


def lease(branch: str, old: str | None) -> str:
    """Return the option with which a push changes *branch* only if it is at *old*, or absent."""
    return f"--force-with-lease=refs/heads/{branch}:{old or ''}"


@define(eq=False)
class _Update:
    """Moves *branch* to *commit*, or deletes it if that is empty."""

    branch: str
    commit: str
    options: Sequence[str] = ()
    is_done: bool = False


@define
class Pusher:
    """The pushes through one `ServerLink`. Its methods also raise `RateReached` after a stop."""

    link: ServerLink
    #: The updates that wait, and that any thread may take along.
    _waiting: list[_Update] = field(factory=list)
    _atomic: Backoff = field(factory=Backoff)
    _shared: Backoff = field(factory=Backoff)

    def move(self, commit: str, branch: str, *options: str, may_wait: bool = True) -> Result:
        """Push one branch. Unless it *may_wait*, raise `RateReached` if no push is to spare."""
        with self._turn(may_wait=may_wait):
            return self._send([_Update(branch, commit, options)])

    def move_with_others(self, commit: str, branch: str, *options: str) -> Result:
        """Like `move`, in one push with the other threads that are waiting here."""
        own = _Update(branch, commit, options)
        self._waiting.append(own)
        try:
            with self._turn(unless=lambda: own.is_done):
                others = [it for it in list(self._waiting) if it is not own and not it.is_done]
                if not own.is_done and not (others and self._is_due(self._shared)):
                    return self._send([own])
                if not own.is_done:
                    self._combine(self._shared, [own, *others[: BRANCHES_MAX - 1]])
        finally:
            self._waiting.remove(own)
        return Result(0, "", "") if own.is_done else self.move(commit, branch, *options)

    def move_and_delete(
        self, commit: str, branch: str, old: str | None, obsolete: Mapping[str, str | None]
    ) -> bool | None:
        """
        Move *branch* from *old* to *commit* and delete the *obsolete* branches, or do neither.

        Returns whether it worked, or None if it was not tried.
        """
        if not (obsolete and self._is_due(self._atomic)):
            return None
        updates = [_Update(branch, commit, [lease(branch, old)]), *_deletions(obsolete)]
        with self._turn():
            self._combine(self._atomic, updates[:BRANCHES_MAX], "--atomic")
        return updates[0].is_done

    def delete(self, branches: Mapping[str, str | None]) -> None:
        """Delete *branches*, each only if it is at the commit given for it, if any."""
        updates = _deletions(branches)
        for at in range(0, len(updates), BRANCHES_MAX):
            together = updates[at : at + BRANCHES_MAX]
            if len(together) > 1 and self._is_due(self._shared):
                with self._turn():
                    self._combine(self._shared, together)
            for update in together:
                if not update.is_done:
                    self.move("", update.branch, *update.options)

    def _is_due(self, pause: Backoff) -> bool:
        return pause.is_due(self.link.repository.clock.now())

    def _combine(self, pause: Backoff, updates: Sequence[_Update], *options: str) -> None:
        # The pause starts first, because a server may also refuse by hanging up.
        pause.pause(self.link.repository.clock.now(), ALONE_S, ALONE_S_MAX)
        result = self._send(updates, *options)
        is_race = "(stale info)" in result.output or failures.is_passing(result)
        if is_race or any(update.is_done for update in updates):
            pause.reset()

    @contextmanager
    def _turn(
        self, *, may_wait: bool = True, unless: Callable[[], bool] = lambda: False
    ) -> Iterator[None]:
        """Hold the clone's lock for the server, at a time when the rate allows a push."""
        link = self.link
        rate = self.link.rate
        link.require_rested()
        if not may_wait:
            with link.repository.lock("remote"):
                if not rate.has_spare():
                    raise rate.error
                yield
            return
        while True:
            with rate.reserved(unless), link.repository.lock("remote"):
                if unless() or not rate.is_reached():
                    yield
                    return

    def _send(self, updates: Sequence[_Update], *options: str) -> Result:
        link = self.link
        repository = self.link.repository
        flags = [option for update in updates for option in update.options]
        refspecs = [f"{update.commit}:refs/heads/{update.branch}" for update in updates]
        link.require_rested()
        with link.rate.counted() as take_back:
            result = link.run_locked(("push", *OPTIONS, *options, *flags, link.via, *refspecs))
            is_held_back = len(_HELD_BACK.findall(result.output)) == len(updates)
            if is_held_back or failures.lacks_atomic(result) or failures.found_no_server(result):
                take_back()
        accepted = _ACCEPTED.findall(result.output)
        for update in updates:
            if result.code == 0 or update.branch in accepted:
                # Git does this only for the branches that the clone is set to fetch.
                if (link.known(update.branch) or "") != update.commit:
                    name = link.tracking(update.branch)
                    change = (name, update.commit) if update.commit else ("-d", name)
                    repository.git.run("update-ref", *change)
                update.is_done = True
        return result


def _deletions(branches: Mapping[str, str | None]) -> list[_Update]:
    return [
        _Update(name, "", [lease(name, old)] if old else [])
        for name, old in sorted(branches.items())
    ]
