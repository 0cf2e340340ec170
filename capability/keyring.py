"""Issuing, attenuating, verifying and revoking grants, for programs that run no node."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate

from capability.authority import Authority, widens
from capability.bodies import MEMBER, Grant, Scope
from capability.cuts import may_cut
from capability.entry import (
    KIND_GENESIS,
    KIND_GRANT,
    KIND_REVOKE,
    LANE_AUTHORITY,
    Entry,
    decode_entry,
    make_entry,
    verify_entry,
)
from capability.errors import CapabilityError, GrantRefused
from capability.ids import CLASS_SHARED, NodeKey, WorknodeId, root_worknode, worknode_id
from capability.keys import Signer
from capability.lane import Placement
from capability.ledger import Ledger
from capability.permissions import names
from capability.reserved import Cut
from crdt.hlc import pack

__all__ = ["Keyring"]


class Keyring:
    """
    The grants and revocations below one genesis, as one party knows them.

    A resource is a *path* of names, and a grant covers a path and everything below it. `issue` and
    `revoke` return an entry; pass its `encode()` to `receive` on the other keyrings. A key must
    sign in one keyring only: two entries at one position of its log are a fork, which voids both.
    """

    def __init__(self, genesis: bytes) -> None:
        """Start from an encoded `genesis_entry`, which the caller must trust."""
        entry = decode_entry(genesis)
        if entry.header.kind != KIND_GENESIS:
            raise CapabilityError(f"entry {entry.id.hex()[:8]} is not a genesis")
        #: The ledger is public for uses that this class lacks, such as validating data entries.
        self.ledger = Ledger(entry.id)
        self.receive(genesis)

    def receive(self, data: bytes) -> None:
        """
        Verify and store an entry. A known one is ignored, and an invalid grant grants nothing.

        Raises:
            CapabilityError: It is malformed or forged, or its predecessor or its author's grant has
                not been received.
        """
        entry = decode_entry(data)
        verify_entry(entry, self.ledger.mesh_id)
        place = self.ledger.place(entry.header, entry.id)
        if place in {Placement.NEXT, Placement.BRANCH}:
            self.ledger.add(entry)
        elif place is not Placement.HELD:
            raise CapabilityError(
                f"entry {entry.id.hex()[:8]} does not continue its log ({place.name.lower()}); "
                "receive entries in the order in which they were signed"
            )

    def issue(
        self,
        signer: Signer,
        audience: NodeKey,
        *,
        perms: int,
        now_ms: int,
        path: Sequence[str] = (),
        parent: bytes = b"",
        expires_ms: int | None = None,
    ) -> Entry:
        """
        Grant *audience* the permissions *perms* on *path*. The entry's id is that of the grant.

        *parent* is the signer's own grant, which the new grant attenuates; the root key needs none.
        By default the new grant expires when *parent* does.

        Raises:
            GrantRefused: The signer does not hold *parent*, or it does not allow this grant.
        """
        above = self._authority(parent, signer.public, now_ms)
        index, depth = self._reach(above, path)
        steps = tuple((CLASS_SHARED, name.encode()) for name in path[depth:])
        grant = Grant(
            audience=audience,
            akind=MEMBER,
            scopes=(Scope(index, steps, self._ids(path)[-1]),),
            perms=perms,
            max_depth=above.max_depth,
            nbf_ms=above.nbf_ms,
            exp_ms=above.exp_ms if expires_ms is None else expires_ms,
            caveats=(),
            label="",
        )
        entry = self._sign(signer, KIND_GRANT, parent, grant.encode(), now_ms)
        if (reason := widens(above, grant, entry.header)) is not None:
            raise GrantRefused(f"the grant cannot be issued: {reason}")
        self.receive(entry.encode())
        return entry

    def revoke(self, signer: Signer, grant: bytes, *, now_ms: int, parent: bytes = b"") -> Entry:
        """
        Revoke *grant* and every grant that derives from it, by the signer's own grant *parent*.

        Raises:
            GrantRefused: *parent* is neither above *grant* in its chain, nor has REVOKE over it.
        """
        by = self._authority(parent, signer.public, now_ms)
        known = self.ledger.grant(grant)
        target = None if known is None else self.ledger.authority(grant, known.audience)
        if target is None or not may_cut(by, target):
            raise GrantRefused(f"this key has no authority over a valid grant {grant.hex()[:8]}")
        entry = self._sign(signer, KIND_REVOKE, parent, Cut(grant, (), (), 0, "").encode(), now_ms)
        self.receive(entry.encode())
        return entry

    def verify(
        self, grant: bytes, holder: NodeKey, *, perms: int, now_ms: int, path: Sequence[str] = ()
    ) -> None:
        """
        Raise GrantRefused unless the chain of *grant* gives *holder* all *perms* on *path* now.

        The caller must establish that it is talking to *holder*, such as by a signature.
        """
        authority = self._authority(grant, holder, now_ms)
        self._reach(authority, path)
        if missing := perms & ~authority.perms:
            raise GrantRefused(f"the grant lacks {', '.join(names(missing)) or missing}")
        if authority.caveats or authority.denied:
            raise GrantRefused("the grant has caveats, which only a node can evaluate")

    def _authority(self, grant: bytes, holder: NodeKey, now_ms: int) -> Authority:
        authority = self.ledger.authority(grant, holder)
        name = grant.hex()[:8] or "of the root"
        if authority is None or (not grant and not self.ledger.is_current_root(holder)):
            raise GrantRefused(f"the grant {name} is unknown, invalid, or another key's")
        if self.ledger.cuts_of(grant):
            raise GrantRefused(f"the grant {name} is revoked")
        if not authority.nbf_ms <= now_ms < authority.exp_ms:
            raise GrantRefused(f"the grant {name} has expired, or is not valid yet")
        return authority

    def _ids(self, path: Sequence[str]) -> list[WorknodeId]:
        if isinstance(path, str):
            raise CapabilityError(f"a path is a sequence of names, not the string {path!r:.80}")
        return list(
            accumulate(
                path,
                lambda parent, name: worknode_id(parent, CLASS_SHARED, name.encode()),
                initial=root_worknode(self.ledger.mesh_id),
            )
        )

    def _reach(self, authority: Authority, path: Sequence[str]) -> tuple[int, int]:
        """Return the index of the scope that covers *path*, and how many names lead to it."""
        for depth, item in enumerate(self._ids(path)):
            if item in authority.scopes:
                return authority.scopes.index(item), depth
        raise GrantRefused(f"the grant does not cover /{'/'.join(path)}")

    def _sign(self, signer: Signer, kind: int, leaf: bytes, body: bytes, now_ms: int) -> Entry:
        mesh_id = self.ledger.mesh_id
        lane = self.ledger.lane(signer.public, LANE_AUTHORITY)
        seq, prev = (0, mesh_id) if lane is None else lane.tip
        return make_entry(
            signer,
            mesh_id=mesh_id,
            lane=LANE_AUTHORITY,
            seq=seq + 1,
            prev=prev,
            hlc=max(pack(now_ms, 0), 0 if lane is None else lane.stamp + 1),
            kind=kind,
            leaf=leaf,
            body=body,
        )
