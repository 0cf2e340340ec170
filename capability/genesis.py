"""Founding a mesh: its first entry."""

from __future__ import annotations

from typing import Final

from capability.bodies import (
    LIMIT_AUTHORITY_SEQ,
    LIMIT_CHAIN_DEPTH,
    LIMIT_VOID_SUFFIX,
    Genesis,
)
from capability.entry import KIND_GENESIS, LANE_AUTHORITY, Entry, make_entry
from capability.ids import ZERO_ID
from capability.keys import Signer
from capability.limits import AUTHORITY_SEQ_MAX, CHAIN_DEPTH_MAX, VOID_SUFFIX_MAX
from crdt.hlc import pack

#: The version of the validation rules that a new mesh names.
RULES_VERSION: Final = 1


def genesis_entry(
    signer: Signer, name: str, *, nonce: bytes, wall_ms: int, recovery: bytes = ZERO_ID
) -> Entry:
    """
    Return the first entry of a new mesh, which makes *signer* the root of all grants.

    *nonce* is 16 random bytes. *recovery* identifies the recovery key that can replace that root
    (see `capability.recovery.recovery_of`).
    """
    body = Genesis(
        name=name,
        nonce=nonce,
        roots=(signer.public,),
        m=1,
        next_roots=ZERO_ID,
        recovery=recovery,
        rules=RULES_VERSION,
        features=0,
        # Write the defaults explicitly: validity must depend on nothing outside the log.
        limits=(
            (LIMIT_AUTHORITY_SEQ, AUTHORITY_SEQ_MAX),
            (LIMIT_VOID_SUFFIX, VOID_SUFFIX_MAX),
            (LIMIT_CHAIN_DEPTH, CHAIN_DEPTH_MAX),
        ),
    ).encode()
    return make_entry(
        signer,
        mesh_id=ZERO_ID,
        lane=LANE_AUTHORITY,
        seq=1,
        prev=ZERO_ID,
        hlc=pack(wall_ms, 0),
        kind=KIND_GENESIS,
        leaf=b"",
        body=body,
    )
