"""
The lander's role with `--via mesh`: which node writes a branch, and what it has written.

Without a server nothing could decide a race between two writers, so one node holds the role until a
person moves it. Each holder has a *term*, its epoch and node, and writes its chain of bundles to a
register of that term alone. A predecessor that is merely partitioned therefore cannot overwrite its
successor. Its landings carry its term; the successor looks for them in its own history, and returns
those that are missing to the stage `landing`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from functools import cached_property
from typing import Final, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.classes import frozen
from mesh.core.errors import Conflict
from mesh.core.writes import RemoveFromSet, SetRegister, Write
from mesh.features.agents.authority import require_reader
from mesh.features.agents.claim_views import WorkView, work_view, writer_for
from mesh.features.agents.principals import node_of
from mesh.features.index.subtrees import TASKS, descendants
from mesh.features.landing.old_bundles import delete_orphans, delete_superseded
from mesh.operations.args import (
    LanderAdvanceArgs,
    LanderAppointArgs,
    LanderAssumeArgs,
    LanderAuditArgs,
    LanderShowArgs,
    LandingReopenArgs,
)
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.names import WorknodeRef, reference, short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import Json, from_json, id_text
from mesh.worknode.system.folders import folder_named, folder_writes
lazy from mesh.features.landing.records import (
    COMMITS,
    commit_in,
    describe,
    landing_of,
    require_commit,
    target_of,
    text_in,
)
lazy from mesh.features.landing.succession import Succession, term_of

VIA_MESH: Final = "mesh"
#: The folder below the root that holds the roles and the bundles of target branches.
FOLDER: Final = "landing"


class Segment(TypedDict):
    """A git bundle with a branch's history up to `commit`; `file` is None if it was too large."""

    commit: str
    file: str | None


class RoleView(TypedDict):
    """
    The one node that may land on a target, and the target's history.

    Landers share the history with peers as git bundles: `segments` lists the current lander's, and
    `superseded` those of earlier ones. `superseded_writes` counts the updates made by earlier
    landers. `epoch` increases when another node takes over, and `handover` is the branch tip at
    that time.
    """

    folder: str
    epoch: int
    holder: str | None
    is_mine: bool
    handover: str | None
    segments: list[Segment]
    superseded: list[list[Segment]]
    superseded_writes: int


class Advanced(TypedDict):
    """
    Whether a shared git branch was moved forward to a new commit.

    It stays unchanged if its tip was no longer the commit that the caller expected.
    """

    advanced: bool


class Appointment(TypedDict):
    """The member that may now take the role, and whether it must take it from another."""

    name: str
    needs_take_over: bool


class EarlierLanding(WorknodeRef):
    """
    A task whose commit was merged by a node that has since been replaced as the merging node.

    Only one node at a time may merge into a git branch that is shared without a git server.
    """

    commit: str


@frozen
class _Chain:
    segments: list[Segment]
    writes: int


@frozen
class Role:
    """The lander's role for one branch. Do not read it again after a write."""

    context: Context
    repository: str
    branch: str

    @property
    def folder(self) -> WorknodeId:
        return folder_named(self.context.node.replica.store, FOLDER)

    @property
    def name(self) -> str:
        return "_" + hashlib.sha256(f"{self.repository} {self.branch}".encode()).hexdigest()[:16]

    @property
    def succession(self) -> Succession:
        return Succession(self.context, self.folder, self.name, self.repository)

    @cached_property
    def stored(self) -> Mapping[str, Json]:
        return self.succession.holder()

    @property
    def epoch(self) -> int:
        return _number(self.stored.get("epoch"))

    @property
    def term(self) -> str:
        return term_of(self.epoch, str(self.stored.get("node")))

    def chain(self, term: str) -> _Chain:
        stored = self.succession.chain(term)
        listed = stored.get("segments")
        segments: list[Segment] = [
            {"commit": segment["commit"], "file": text_in(segment.get("file"))}
            for segment in (listed if isinstance(listed, list) else ())
            if isinstance(segment, dict) and commit_in(segment.get("commit"))
        ]
        return _Chain(segments, _number(stored.get("writes")))

    def chain_write(self, term: str, segments: list[Segment]) -> Write:
        value = {"segments": segments, "writes": self.chain(term).writes + 1}
        return SetRegister(self.folder, NS_PLAIN, f"{self.name}:{term}", from_json(value))

    def view(self) -> RoleView:
        prefix = f"{self.name}:"
        own = self.chain(self.term)
        names = (key[1] for key in read_fields(self.context.node.replica, self.folder).cell_keys())
        terms = {name.removeprefix(prefix) for name in names if name.startswith(prefix)}
        others = [self.chain(term) for term in sorted(terms - {self.term})]
        is_mine = self.stored.get("node") == self.context.node.node_key.hex()
        return {
            "folder": id_text(self.folder),
            "epoch": self.epoch,
            "holder": text_in(self.stored.get("name")),
            "is_mine": is_mine and bool(own.segments),
            "handover": commit_in(self.stored.get("handover")),
            "segments": own.segments,
            "superseded": [chain.segments for chain in others],
            "superseded_writes": sum(chain.writes for chain in others),
        }

    def superseded_files(self) -> set[str]:
        """Return the bundles that only earlier landers of this branch name."""
        view = self.view()
        reader = read_fields(self.context.node.replica, self.folder)
        files = {segment["file"] for chain in view["superseded"] for segment in chain}
        files -= {segment["file"] for segment in view["segments"]}
        # Two branches at one commit share a bundle.
        names = [key[1] for key in reader.cell_keys() if not key[1].startswith(self.name)]
        others = str([reader.register(NS_PLAIN, name) for name in names])
        return {file for file in files if file is not None and file not in others}

    def require(self) -> RoleView:
        """Return the branch's merge state. Raises Conflict unless this node may merge into it."""
        view = self.view()
        if not view["is_mine"]:
            raise Conflict(
                f"{view['holder'] or 'no machine'} is in charge of merging into {self.branch} "
                f"(epoch {view['epoch']}), not this node",
                hint=(
                    f"if that machine is gone, replace it: mesh land {self.branch} --via mesh "
                    "--take-over"
                ),
            )
        return view


def _number(value: Json) -> int:
    return value if type(value) is int and 0 <= value < 2**32 else 0


def term_and_merge_write(context: Context, repository: str, branch: str) -> tuple[str, Write]:
    """
    Return the id of this node's term as a git branch's only merging node, and a write.

    The write is submitted with a merge, and increments this node's update counter. If another node
    has taken over meanwhile, that node sees the counter rise and looks for merges that are missing
    from its copy of the branch.
    """
    role = Role(context, repository, branch)
    return role.term, role.chain_write(role.term, role.require()["segments"])


def has_lander(context: Context, repository: str, branch: str) -> bool:
    """Return whether any node has ever taken the role."""
    return Role(context, repository, branch).epoch > 0


async def show(context: Context, args: LanderShowArgs) -> RoleView:
    return Role(context, args["repository"], args["branch"]).view()


def _require_full_reader(context: Context, member: NodeKey) -> None:
    """The role and its bundles lie below the root, since a branch may have tasks anywhere."""
    require_reader(context, member, context.node.replica.store.root, "the lander of --via mesh")


async def assume(context: Context, args: LanderAssumeArgs) -> RoleView:
    """
    Make this node the only one that may merge into a branch, starting at `commit`.

    If `commit` is None, only check that this node is allowed to take that role.
    """
    node = context.node
    _require_full_reader(context, node.node_key)
    role = Role(context, args["repository"], args["branch"])
    if role.view()["is_mine"] or (role.epoch and not args["take_over"]):
        view = role.require()
        if marks := role.succession.guard_writes():
            await context.submit(marks)
        return view
    role.succession.require_right(role.epoch + 1, role.branch)
    writes = [*folder_writes(node.replica.store, FOLDER), *role.succession.guard_writes()]
    if args["commit"] is not None:
        commit = require_commit(args["commit"])
        epoch = role.epoch + 1
        key = node.node_key.hex()
        holder = {"epoch": epoch, "node": key, "name": context.views().author_name(node.node_key)}
        value = {**holder, "branch": role.branch, "handover": commit}
        writes.append(SetRegister(role.folder, NS_PLAIN, role.name, from_json(value)))
        writes.append(
            role.chain_write(term_of(epoch, key), [{"commit": commit, "file": args["file"]}])
        )
    if writes:
        await context.submit(writes)
    return Role(context, role.repository, role.branch).view()


async def appoint(context: Context, args: LanderAppointArgs) -> Appointment:
    """Let a member without APPROVE take the role once, unless another takes it first."""
    role = Role(context, args["repository"], args["branch"])
    member = node_of(context, args["who"])
    assert member.node is not None, "it is a node"
    _require_full_reader(context, member.node)
    appointment = role.succession.appointment(role.epoch + 1, member.node)
    await context.submit([*folder_writes(context.node.replica.store, FOLDER), appointment])
    return {"name": member.name, "needs_take_over": role.epoch > 0}


async def advance(context: Context, args: LanderAdvanceArgs) -> Advanced:
    role = Role(context, args["repository"], args["branch"])
    segments = role.require()["segments"]
    if segments[-1]["commit"] != args["onto"]:
        return {"advanced": False}
    added: Segment = {"commit": require_commit(args["commit"]), "file": args["file"]}
    writes = [role.chain_write(role.term, [*segments[: args["keep"]], added])]
    if role.succession.is_overwritten():
        writes.append(SetRegister(role.folder, NS_PLAIN, role.name, from_json(dict(role.stored))))
    await context.submit(writes)
    if args["keep"] < len(segments):
        old = Role(context, role.repository, role.branch).superseded_files()
        await delete_superseded(context, old, first=segments[0]["file"])
    await delete_orphans(context, role.folder)
    return {"advanced": True}


async def audit(context: Context, args: LanderAuditArgs) -> list[EarlierLanding]:
    """
    List the tasks whose commits were merged into a git branch by its former merging nodes.

    Only one node at a time may merge into the branch, and its successor may lack those merges.
    Cost: O(tasks) if another node has ever taken over.
    """
    replica = context.node.replica
    role = Role(context, args["repository"], args["branch"])
    if not role.view()["superseded"]:
        return []
    term = role.term
    slices = TimeSlices(context.node)
    landings = []
    for _, task_id in await descendants(context.node, replica.store.root, TASKS):
        await slices.next()
        landing = landing_of(replica, task_id)
        target = target_of(replica, task_id)
        if landing is None or target is None or landing["term"] in {None, term}:
            continue
        if (target["repository"], landing["branch"]) == (role.repository, role.branch):
            landings.append(EarlierLanding(**reference(replica, task_id), commit=landing["commit"]))
    return landings


async def reopen(context: Context, args: LandingReopenArgs) -> WorkView:
    """
    Queue a task's approved commit for merging again, because its earlier merge was lost.

    That happens if another node took over merging into the git branch without having received that
    merge.
    """
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    landing = landing_of(replica, task_id)
    target = target_of(replica, task_id)
    delivery = history_of(replica.store, task_id).latest
    if landing is None or target is None or not delivery or landing["commit"] != args["commit"]:
        short = short_id(replica, task_id)
        raise Conflict(
            f"cannot requeue task {short}: it was not merged as commit {args['commit'][:12]}",
            hint=f"see its merge commit: mesh diff {short}",
        )
    Role(context, target["repository"] or "", landing["branch"]).require()
    unlisted = RemoveFromSet(task_id, NS_PLAIN, COMMITS, describe(landing))
    await context.submit([*writer_for(context, task_id).unlanded(delivery), unlisted])
    return work_view(context, task_id)
