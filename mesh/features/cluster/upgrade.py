"""The `upgrade` operation: the members' versions and their incompatibilities."""

from __future__ import annotations

from typing import Final, TypedDict

from mesh.core.errors import UsageError
from mesh.core.version import VERSION
from mesh.engine.hello import FEATURES, PROTO_MAX, PROTO_MIN
from mesh.features.monitoring.node_status import NodeStatus, node_status
from mesh.gossip.messages import GoodbyeCode, Hello
from mesh.operations.args import UpgradeArgs
from mesh.operations.context import Context
from mesh.replica.bootstrap.sender import FEATURE_BOOTSTRAP, FEATURE_STATES
from mesh.replica.replica import RULES_VERSION
from mesh.replica.transient import current_members
from mesh.swarm.confirmations import FEATURE_CONFIRM
from mesh.swarm.heartbeats import FEATURE_BEATS
from mesh.swarm.meters import FEATURE_METERS
from mesh.swarm.progress import FEATURE_PROGRESS
from mesh.transfer.messages import FEATURE_FILES
from mesh.worknode.node_profile import MemberRef

#: The consequence of each feature that a peer's version may lack.
_MISSING_FEATURE_EFFECTS: Final = {
    FEATURE_BEATS: "ignores claims and revocations, and sends no heartbeats",
    FEATURE_BOOTSTRAP: "has no bulk transfer: joining a large mesh through it takes minutes",
    FEATURE_STATES: "transfers only its whole log: joining a very large mesh through it is slower",
    FEATURE_FILES: "does not store, fetch or relay attached files",
    FEATURE_CONFIRM: "does not confirm claims: under load a task may start twice",
    FEATURE_PROGRESS: "shows the progress of newer nodes up to two minutes late",
    FEATURE_METERS: "does not stop its runs for a hard budget or `mesh pause --now`",
}
_WITHOUT_INPUTS: Final = "its workers run a task without its input"
#: The main things that a member lacks if it is older than each version.
_LIMITS_BEFORE: Final = {
    (0, 6): "ignores rates, does not stop Python runs for a budget, and prevents a pruning",
    (0, 7): "cannot use steps or a relay, ignores when_apart, and lets a program confirm",
    (0, 8): "its Python workers cannot use replay=True, and do not slow down at a rate limit",
}


class MemberVersion(MemberRef):
    """Another node's software version (None if not connected), and how it is incompatible."""

    version: str | None
    problems: list[str]
    #: What it cannot do, which matters only to those who use that.
    limits: list[str]


class UpgradeResult(TypedDict):
    """The result of `mesh upgrade --check`: the software versions of all nodes in the mesh."""

    version: str
    rules: int
    members: list[MemberVersion]


async def upgrade(context: Context, args: UpgradeArgs) -> UpgradeResult:
    """List the other nodes' software versions, and their incompatibilities with this node's."""
    if not args["check"]:
        raise UsageError(
            "this command only checks versions; it installs nothing",
            hint=(
                "run `mesh upgrade --check`; to upgrade, install the new package, then run `mesh "
                "down` and `mesh up`"
            ),
        )
    node = context.node
    replica = context.node.replica
    hellos = node.hellos()
    refused = _refused(node_status(node))
    members: list[MemberVersion] = []
    for key in current_members(replica, node.peer_names()):
        if key == node.node_key:
            continue
        hello = hellos.get(key)
        members.append(
            {
                "node_id": key.hex(),
                "name": replica.label(key) or (hello.name if hello else ""),
                "version": hello.version if hello else None,
                "problems": incompatibilities(hello) if hello else refused.get(key.hex(), []),
                "limits": limits(hello) if hello else [],
            }
        )
    return {"version": VERSION, "rules": RULES_VERSION, "members": members}


def _refused(status: NodeStatus) -> dict[str, list[str]]:
    """Return, by node id, the messages of peers that disconnected over incompatible protocols."""
    return {
        goodbye["node_id"]: [goodbye["text"]]
        for goodbye in status["goodbyes"]
        if goodbye["code"] == GoodbyeCode.VERSION
    }


def limits(hello: Hello) -> list[str]:
    """List the main features that a peer's software lacks although it is compatible."""
    lacking = [text for version, text in _LIMITS_BEFORE.items() if hello.is_older_than(*version)]
    return lacking if hello.can_prune else [_WITHOUT_INPUTS, *lacking]


def incompatibilities(hello: Hello) -> list[str]:
    """List how a peer's software is incompatible with this node's, judging by its hello message."""
    problems = [text for bit, text in _MISSING_FEATURE_EFFECTS.items() if not hello.features & bit]
    if hello.features & ~FEATURES or hello.proto_max > PROTO_MAX:
        problems.append("has newer features than this node: upgrade this one")
    if hello.rules != RULES_VERSION:
        older = "it" if hello.rules < RULES_VERSION else "this one"
        problems.append(
            f"validates by different rules, so the two may show different state: upgrade {older}"
        )
    if hello.proto_max < PROTO_MIN or hello.proto_min > PROTO_MAX:
        problems.append("uses an incompatible protocol, so the two cannot connect")
    return problems
