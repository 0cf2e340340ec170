"""Attacks on logs: forks, forged signatures, and timestamps years in the future."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from attrs import evolve, frozen

from capability import ops, permissions
from capability.bodies import MEMBER, Grant, Scope
from capability.data_body import build_data, encode_data
from capability.entry import (
    KIND_DATA,
    KIND_GRANT,
    LANE_AUTHORITY,
    LANE_DATA,
    Entry,
    make_entry,
)
from capability.ids import CLASS_OWN, NodeKey, own_key, root_worknode, worknode_id
from capability.keys import SIGNATURE_BYTES, Signer
from capability.limits import NEVER_MS
from capability.ops import Op
from crdt.hlc import COUNTER_BITS
from mesh.gossip.messages import ForkProof, Push
from simulations.identity import seed_of

if TYPE_CHECKING:
    from simulations.byzantine import Attacker

#: Entries of one branch.
BRANCH_MAX: Final = 16
#: Grants per branch of an authority lane. An accomplice writes under the first.
GRANTS_MAX: Final = 3
#: How far in the future the timestamps are, in ms: ten years.
AHEAD_MS: Final = 10 * 365 * 24 * 3_600_000
#: Future-dated entries per attack; each stays unapplied on every host until the run ends.
AHEAD_MAX: Final = 64
#: An accomplice's permissions: those of a member, without DELEGATE.
PERMS: Final = permissions.MEMBER & ~permissions.DELEGATE


def _create(attacker: Attacker, signer: Signer) -> Op:
    """Create a task of the signer's own, which cannot disturb any acknowledged write."""
    parent = root_worknode(attacker.mesh_id)
    key = own_key(signer.public, attacker.random.randbytes(16))
    node = worknode_id(parent, CLASS_OWN, key)
    attacker.created[node] = None
    payload = ops.Create(parent, CLASS_OWN, key, "task", 1, ops.MODE_AP, b"")
    return Op(ops.OP_CREATE, 0, node, (), payload)


def _data(
    attacker: Attacker, signer: Signer, leaf: bytes, after: Entry | None, *, ahead_ms: int = 0
) -> Entry:
    """Return a well-formed, signed entry that creates a task and follows the entry *after*."""
    return make_entry(
        signer,
        mesh_id=attacker.mesh_id,
        lane=LANE_DATA,
        seq=after.header.seq + 1 if after else 1,
        prev=after.id if after else attacker.mesh_id,
        hlc=attacker.stamp(after) + (ahead_ms << COUNTER_BITS),
        kind=KIND_DATA,
        leaf=leaf,
        body=encode_data(build_data([_create(attacker, signer)], session=b"", refs=())),
    )


def _last(log: list[Entry]) -> Entry | None:
    return log[-1] if log else None


def _send_branches(attacker: Attacker, branches: tuple[list[Entry], list[Entry]]) -> None:
    """Send two conflicting versions of a log: one to even-numbered hosts, the other to the rest."""
    for end in attacker.ends:
        branch = branches[end.peer.host % 2]
        attacker.inject(end, Push(tuple(entry.encode() for entry in branch)))


def fork_data(attacker: Attacker) -> None:
    """Attack by forking the attacker's log of writes: send different peers different branches."""
    if not attacker.ends:
        return
    if "data" not in attacker.branches:
        fork = _last(attacker.log(LANE_DATA))
        first, second = (
            _data(attacker, attacker.host.signer, attacker.membership_grant, fork) for _ in range(2)
        )
        attacker.branches["data"] = ([first], [second])
    branches = attacker.branches["data"]
    if len(branches[0]) < BRANCH_MAX:
        for branch in branches:
            branch.append(_data(attacker, attacker.host.signer, branch[-1].header.leaf, branch[-1]))
    _send_branches(attacker, branches)


def _grant(attacker: Attacker, audience: NodeKey, leaf: bytes, after: Entry | None) -> Entry:
    root = root_worknode(attacker.mesh_id)
    depth = 6
    label = f"accomplice {attacker.random.getrandbits(32)}"
    body = Grant(
        audience, MEMBER, (Scope(0, (), root),), PERMS, depth, 0, NEVER_MS, (), label
    ).encode()
    return make_entry(
        attacker.host.signer,
        mesh_id=attacker.mesh_id,
        lane=LANE_AUTHORITY,
        seq=after.header.seq + 1 if after else 1,
        prev=after.id if after else attacker.mesh_id,
        hlc=attacker.stamp(after),
        kind=KIND_GRANT,
        leaf=leaf,
        body=body,
    )


def fork_authority(attacker: Attacker) -> None:
    """Admit an accomplice on each branch of a forked authority lane; each writes immediately."""
    if not attacker.ends:
        return
    names = [f"{attacker.host.name} accomplice {side}" for side in range(2)]
    seeds = [seed_of(attacker.world.seed, name) for name in names]
    signers = [attacker.world.decoder.scheme.signer(seed) for seed in seeds]
    if "authority" not in attacker.branches:
        attacker.accomplices.update(dict.fromkeys(signer.public for signer in signers))
        fork = _last(attacker.log(LANE_AUTHORITY))
        first, second = (
            _grant(attacker, signer.public, attacker.membership_grant, fork) for signer in signers
        )
        attacker.branches["authority"] = ([first], [second])
        attacker.branches["accomplices"] = ([], [])
    grants = attacker.branches["authority"]
    written = attacker.branches["accomplices"]
    for signer, branch, log in zip(signers, grants, written, strict=True):
        if len(branch) < GRANTS_MAX:
            branch.append(_grant(attacker, signer.public, branch[0].header.leaf, branch[-1]))
        if len(log) < BRANCH_MAX:
            log.append(_data(attacker, signer, branch[0].id, _last(log)))
    _send_branches(attacker, (grants[0] + written[0], grants[1] + written[1]))


def write_ahead(attacker: Attacker) -> None:
    """Send an otherwise valid entry with a timestamp ten years in the future."""
    if not attacker.ends:
        return
    log, _ = attacker.branches.setdefault("ahead", ([], []))
    if len(log) < AHEAD_MAX:
        last = _last(log) or _last(attacker.log(LANE_DATA))
        # Later entries follow the first, which is already in the future.
        log.append(
            _data(
                attacker,
                attacker.host.signer,
                attacker.membership_grant,
                last,
                ahead_ms=0 if log else AHEAD_MS,
            )
        )
    _send_branches(attacker, (log, log))


# -- forged ------------------------------------------------------------------------------------


@frozen
class _ImpersonatingSigner:
    """Claims another member's identity but signs with the attacker's key."""

    public: NodeKey
    own: Signer

    def sign(self, data: bytes) -> bytes:
        return self.own.sign(data)

    def decrypt(self, sealed_box: bytes) -> bytes | None:
        return self.own.decrypt(sealed_box)

    def agree(self, other: NodeKey) -> bytes | None:
        return self.own.agree(other)


def _impersonated_entry(attacker: Attacker) -> Entry:
    """Forge the next entry in a random honest node's log, signing with the attacker's key."""
    victim = attacker.victim()
    own = victim.signer.public
    entries = [stored.entry for stored in attacker.host.disk.store.entries()]
    log = [e for e in entries if e.header.author == own and e.header.lane == LANE_DATA]
    leaf = log[-1].header.leaf if log else b""
    return _data(attacker, _ImpersonatingSigner(own, attacker.host.signer), leaf, _last(log))


def _next(attacker: Attacker) -> Entry:
    return _data(
        attacker, attacker.host.signer, attacker.membership_grant, _last(attacker.log(LANE_DATA))
    )


def _forged_author(attacker: Attacker) -> Push:
    entry = _impersonated_entry(attacker)
    attacker.forged[entry.id] = None
    return Push((entry.encode(),))


def _wrong_signature(attacker: Attacker) -> Push:
    entry = evolve(_next(attacker), signature=attacker.random.randbytes(SIGNATURE_BYTES))
    attacker.forged[entry.id] = None
    return Push((entry.encode(),))


def _wrong_body(attacker: Attacker) -> Push:
    entry = _next(attacker)
    attacker.forged[entry.id] = None
    return Push((evolve(entry, body=entry.body[:-1] + b"\xff").encode(),))


def _not_canonical(attacker: Attacker) -> Push:
    entry = _next(attacker)
    attacker.forged[entry.id] = None
    encoded = entry.encode()
    broken = attacker.random.choice(
        (encoded + b"\xc0", encoded[:-1], b"\xdc\x00\x03" + encoded[1:])
    )
    return Push((broken,))


def _forged_fork_proof(attacker: Attacker) -> ForkProof:
    """Forge evidence that an honest node forked its log: two conflicting entry headers."""
    left = _impersonated_entry(attacker)
    changed = evolve(left.header, hlc=left.header.hlc + 1)
    right = make_entry(
        _ImpersonatingSigner(changed.author, attacker.host.signer),
        mesh_id=attacker.mesh_id,
        lane=changed.lane,
        seq=changed.seq,
        prev=changed.prev,
        hlc=changed.hlc,
        kind=changed.kind,
        leaf=changed.leaf,
        body=left.body,
    )
    for entry in (left, right):
        attacker.forged[entry.id] = None
    first, second = sorted((left.signed_header, right.signed_header), key=lambda header: header.id)
    return ForkProof(first, second)


_FORGERIES: Final[tuple[Callable[[Attacker], Push | ForkProof], ...]] = (
    _forged_author,
    _wrong_signature,
    _wrong_body,
    _not_canonical,
    _forged_fork_proof,
)


def forge(attacker: Attacker) -> None:
    """Send one peer a forged or corrupt entry or a false fork proof, so that it closes the link."""
    ends = attacker.ends
    if ends:
        attacker.inject(attacker.random.choice(ends), attacker.random.choice(_FORGERIES)(attacker))
