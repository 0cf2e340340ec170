"""Long grants issued to a member cannot push its hello over the size limit and disconnect it."""

from __future__ import annotations

import pytest

from capability.bodies import Scope
from capability.ids import CLASS_SHARED, root_worknode, worknode_id
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from mesh.engine.hello import EngineConfig, RemotePeer, build_hello, read_chain
from mesh.engine.wire import encode_message
from mesh.gossip.limits import HELLO_BYTES_MAX
from mesh.storage import MemoryStore
from tests.mesh.replica.world import TODAY_MS, Mesh, admit, new_mesh, node_of, seed


def long_scopes(mesh: Mesh) -> tuple[Scope, ...]:
    """Return scopes for sixty Worknodes, each created far below the root."""
    scopes = []
    for number in range(60):
        node, steps = root_worknode(mesh.id), []
        for step in range(25):
            key = b"%030d%030d" % (number, step)
            node = worknode_id(node, CLASS_SHARED, key)
            steps.append((CLASS_SHARED, key))
        scopes.append(Scope(0, tuple(steps), node))
    return tuple(sorted(scopes, key=lambda scope: scope.id))


@pytest.mark.parametrize("own_first", [True, False])
def test_member_does_not_present_an_oversized_grant_chain(*, own_first: bool) -> None:
    mesh = new_mesh()
    own_signer, stranger = SeedSigner(seed("me")), SeedSigner(seed("stranger"))
    grants = []
    for is_own in (own_first, not own_first):
        if is_own:
            grants.append(admit(mesh, own_signer.public, exp_ms=TODAY_MS + 3_600_000))
        else:
            grants.append(admit(mesh, own_signer.public, scopes=long_scopes(mesh), exp_ms=NEVER_MS))
    node = node_of(mesh, own_signer, grants)
    hello = build_hello(
        node.replica,
        MemoryStore(),
        caller=RemotePeer(stranger.public, bytes(32)),
        config=EngineConfig("me"),
        now=node.now,
    )
    assert len(encode_message(hello)) <= HELLO_BYTES_MAX
    assert hello.join is not None
    evidence = read_chain(hello.join.chain, node_of(mesh, stranger).replica, own_signer.public)
    assert evidence.grant is not None and evidence.grant.exp_ms == TODAY_MS + 3_600_000
