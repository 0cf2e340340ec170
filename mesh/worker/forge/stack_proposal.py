"""
The destination of a turn that ends in a stacked pull request.

The turn also updates one that has its delivery already, after the pull request below has changed
or merged. Updates are merges, so that the pull requests above need none. Only at the bottom is a
branch replaced, by one commit, if its history has work that the target got in another form.

Rebasing the whole stack after each merge would run CI a quadratic number of times.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from attrs import define, field, frozen

from mesh.core.errors import Conflict
from mesh.runs.outcomes import as_pairs
from mesh.worker.forge import text
from mesh.worker.forge.branches import branch_for, closing_nothing
from mesh.worker.forge.proposal import Overtaken, Proposal
from mesh.worker.forge.protocol import PullRequest, State
from mesh.worker.git.attempts import stack
from mesh.worker.git.branches.change import Change, bases_of
from mesh.worker.git.branches.task_branch import one_line
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.worktree import name_files
from mesh.worker.landing import vetting
from mesh.worker.landing.route import Candidate, Proposed
from mesh.worker.landing.turn_runner import PrerequisitePending
from mesh.worker.landing.vetting import OnTarget, Rejected, Unchanged, Vetted
from mesh.worker.queue.turn import Raced

if TYPE_CHECKING:
    from mesh.features.landing.pull_request_stacks import Lower
    from mesh.features.landing.queue import QueuedDelivery


@frozen
class _Move:
    """A pull request below goes from *old* to *new*, which rests on *floor*."""

    lower: Lower
    old: str
    new: str
    floor: str


@define
class StackProposal(Proposal):
    """
    Puts a delivery into its pull request, on top of the pull requests `_lower`.

    Attributes:
        _onto: The commit on which the pull request is to rest.
        _moves: They bring a newer target, on which the delivery builds, into the stack below.
        _has_strays: See `PullRequestRecord`.
    """

    _lower: list[Lower] = field(factory=list)
    _tip: str = ""
    _onto: str = ""
    _moves: list[_Move] = field(factory=list)
    _has_strays: bool = False

    @property
    def _repository(self) -> Repository:
        return self.server.repository

    @property
    def _branch(self) -> str:
        return branch_for(self.delivery["key"], is_stacked=True)

    @property
    def _base(self) -> str:
        return self._lower[-1]["branch"] if self._lower else self.server.branch

    @property
    def _is_update(self) -> bool:
        record = self._brief["pull_request"]
        return record is not None and record["delivered"] == self.delivery["commit"]

    def _is_superseded(self, pull: PullRequest) -> bool:
        """It was merged into a branch that never brought it to the target."""
        record = self._brief["pull_request"]
        return record is not None and (record["number"], record["state"]) == (pull.number, "merged")

    # -- the stack below -------------------------------------------------------------------------

    def footing(self, tip: str, delivery: QueuedDelivery) -> str:
        self._lower = delivery["below"]
        self._tip = tip
        self._moves = []
        self.delivery, repository = delivery, self._repository
        heads = [self._head_of(lower) for lower in self._lower]
        self._onto = heads[-1] if heads else tip
        if repository.contains(self._onto, tip):
            return self._onto
        needed = filter(None, (delivery["commit"], *self._brief["landings"]))
        built_on = [base for commit in needed for base in bases_of(repository, commit, [tip])]
        # Otherwise the pull request would show others' commits, or lack what it needs.
        must_move = not (self._is_update or stack.holds_all(repository, self._onto, built_on))
        footing = tip
        for lower, head in zip(self._lower, heads, strict=True):
            both = stack.joined(repository, self._merge, footing, head, lower["floors"])
            floors = bases_of(repository, head, [*lower["floors"], footing])
            if isinstance(both, list) or (must_move and not self._holds(footing, floors)):
                raise PrerequisitePending(
                    f"pull request #{lower['number']} has to be updated first"
                )
            if must_move and both != head:
                both = self._commit(both, [head, footing], self._merge_message(floors, footing))
                self._moves.append(_Move(lower, head, both, footing))
            footing = both
        self._onto = footing if must_move else self._onto
        return footing

    def _head_of(self, lower: Lower) -> str:
        if (head := self.server.link.known(lower["branch"])) is None:
            raise Overtaken.of(lower["number"], "without its branch")
        return head

    def _holds(self, commit: str, others: tuple[str, ...]) -> bool:
        return stack.holds_all(self._repository, commit, others)

    def _merge(self, onto: str, head: str) -> str | list[str]:
        return self.judge.merger.merge(onto, head)

    def _commit(self, content: str, parents: list[str], message: str, like: str = "") -> str:
        merger = self.judge.merger
        return merger.commit(merger.tree_of(content), parents, message, author_of=like or None)

    def _merge_message(self, floors: tuple[str, ...], onto: str) -> str:
        if onto != self._tip and all(
            stack.has_fix(self._repository, floor, onto, self._tip) for floor in floors
        ):
            return "Merge the pull request below\n"
        return f"Follow {self.server.branch}\n\n{stack.FOLLOWS_TARGET}\n"

    # -- the pull request's next commit ----------------------------------------------------------

    def vet(self, base: str) -> Vetted | Rejected | Unchanged | OnTarget:
        record = self._brief["pull_request"]
        repository = self._repository
        self._old = self.server.link.known(self._branch)
        # A forge may delete the branch of a pull request that is closed or merged.
        former = record and (
            self._old or (record["head"] if repository.has(record["head"]) else None)
        )
        floors = bases_of(repository, former, [*self._floors, self._onto]) if former else ()
        if record and former and self._is_update and not self.delivery["stale"]:
            self._own = record["own"] or former
            head = self._updated(former, floors)
        else:
            vetted = vetting.vet(self.judge.client, repository, self.delivery, self._onto)
            if not isinstance(vetted, Vetted):
                return vetted if isinstance(vetted, Rejected) else self._without_change(vetted)
            head = self._delivered(vetted.commit, former, floors)
        # The turn would take a conflict for one with the target, on which tasks take turns. This
        # task could then wait for one that is stacked on it.
        if isinstance(head, str) and not repository.contains(head, base):
            head = both if isinstance(both := self._merge(base, head), list) else head
        if isinstance(head, list):
            reason = f"its pull request cannot follow {self._base}: conflict in {name_files(head)}"
            return Rejected(reason, "stale", tuple(head))
        self._head = head
        if not (files := repository.changed_files(self._onto, head)):
            return self._without_change(Unchanged())
        return Vetted(head, self._onto, tuple(files))

    @property
    def _floors(self) -> list[str]:
        return self._brief["floors"]

    def _without_change(self, outcome: Unchanged | OnTarget) -> Unchanged | OnTarget:
        """With work below it, the task waits for that, and its dependants stack on that."""
        if not self._lower:
            return outcome
        fields = as_pairs({"empty": self.delivery["commit"]})
        self.judge.client.call(
            "pull_request_record", {"node": self.delivery["id"], "fields": fields}
        )
        raise Conflict(f"task {self.delivery['short']} needs no pull request")

    def _updated(self, former: str, floors: tuple[str, ...]) -> str | list[str]:
        content = stack.joined(self._repository, self._merge, self._onto, former, floors)
        if isinstance(content, list):
            return content
        head = self._following(content, former, floors, self._merge_message(floors, self._onto))
        record = self._brief["pull_request"]
        # CI that runs only for the target's pull requests starts with a push, not with a new base.
        if record and head == record["head"] and record["base"] != self._base:
            ran, due = ({job.name for job in self.forge.jobs(it)} for it in (head, self._onto))
            if due - ran:
                return self._commit(head, [head], self._merge_message((), self._tip))
        return head

    def _delivered(
        self, commit: str, former: str | None, floors: tuple[str, ...]
    ) -> str | list[str]:
        """Return the head that has a new delivery, whose change rests on `_onto` as *commit*."""
        repository = self._repository
        record = self._brief["pull_request"]
        onto = self._onto
        own = closing_nothing(repository, commit, self._tip, onto, *filter(None, [former]))
        if isinstance(content := stack.joined(repository, self._merge, onto, own, ()), list):
            return content
        if content != own:
            content = self._commit(content, [own, onto], "Merge the pull request below\n")
        self._own = content
        if record is None or former is None:
            return content
        foreign = [self._tip, onto, *floors, *self.delivery["bases"]]
        seen = stack.heads_in(self.server, record, former, self.delivery["commit"] or own, foreign)
        is_whole = seen == [former] and repository.contains(content, former)
        if is_whole and not self._must_replace(floors):
            self._has_strays = record["has_strays"] or not self._holds(onto, floors)
            return content
        if former not in seen:
            # People have changed the branch since the agent saw it. Only that difference is added.
            seen = seen or [it for it in [record["own"]] if it and repository.has(it)]
            ours = stack.absorbing(repository, content, seen or floors)
            content = self._merge(ours, stack.absorbing(repository, former, seen))
            if isinstance(content, list):
                return content
        head = self._following(content, former, floors, "Add the agent's latest work\n")
        self._own = head if former in seen else self._own
        return head

    def _must_replace(self, floors: tuple[str, ...]) -> bool:
        record = self._brief["pull_request"]
        assert record is not None
        if self._lower or not (record["has_strays"] or not self._holds(self._tip, floors)):
            return False
        # People's commits are kept, unless the forge would rebase the strays along with them.
        return self._old in {None, record["pushed"]} or not {"merge", "squash"}.intersection(
            self.forge.rules(self.server.branch).methods
        )

    def _following(self, content: str, former: str, floors: tuple[str, ...], message: str) -> str:
        """Return the successor of *former* that has the files of *content* and rests on `_onto`."""
        record = self._brief["pull_request"]
        onto = self._onto
        like = self.delivery["commit"] or ""
        like = like if self._repository.has(like) else former
        if self._must_replace(floors):
            self._has_strays = False
            title = text.without_closing(one_line(self.delivery["title"])) or self.delivery["short"]
            trailer = f"\n{stack.FOLLOWS_TARGET}\n" if self._is_update else ""
            return self._commit(content, [onto], f"{title}\n{trailer}", like)
        self._has_strays = bool(record and record["has_strays"]) or not self._holds(onto, floors)
        if not self._repository.contains(former, onto):
            return self._commit(content, [former, onto], message, like)
        is_same = not Change(self._repository, content, (former,), former).files()
        return former if is_same else self._commit(content, [former], message, like)

    # -- sending ---------------------------------------------------------------------------------

    def send(self, candidate: Candidate) -> Proposed | Raced:
        for lower in (*(move.lower for move in self._moves[:-1]), *self._lower[-1:]):
            if (state := self.forge.pull(lower["number"]).state) is not State.OPEN:
                raise Overtaken.of(lower["number"], state)
        for move in self._moves:
            if not self._upload(move.lower["branch"], move.old, move.new):
                return Raced()
            self._record_move(move)
        return super().send(candidate)

    def _record_move(self, move: _Move) -> None:
        task = {"node": move.lower["id"]}
        record = self.judge.client.call("pull_request_brief", task)["pull_request"]
        fields: dict[str, Any] = {"floors": [move.floor]}
        if record is not None and record["pushed"] == move.old:
            fields["pushed"] = move.new
        self.judge.client.call("pull_request_record", {**task, "fields": as_pairs(fields)})

    def _before_push(self, pull: PullRequest) -> None:
        if pull.base != self._base and (self._lower or self._is_moving):
            self.forge.edit_pull(pull.number, base=self._base)

    @property
    def _is_moving(self) -> bool:
        record = self._brief["pull_request"]
        return record is None or record["base"] != self._base

    def _description(self, sections: dict[str, str]) -> str:
        place = text.place(self.server.branch, [lower["number"] for lower in self._lower])
        short = self.delivery["short"]
        return text.description(short, self._brief, {"Stack": place, **sections}, closes=not place)

    def _describe(self, pull: PullRequest, sections: dict[str, str]) -> None:
        if not self._is_update:
            super()._describe(pull, sections)

    def _fields(self) -> dict[str, Any]:
        record = self._brief["pull_request"]
        below = self._lower[-1] if self._lower else None
        is_own = record is None or self._old in {None, record["pushed"]}
        return {
            **super()._fields(),
            "base": self._base,
            "below": below and below["id"],
            "below_number": below and below["number"],
            "floors": [self._onto],
            "pushed": self._head if is_own else None,
            "has_strays": self._has_strays,
            "is_outdated": False,
        }
