"""A full reader that knows nothing of the encryption meets a restricted member that tells none."""

import pytest

from capability.bodies import READS_SCOPES
from capability.entry import LANE_DATA
from capability.keys import SeedSigner
from capability.permissions import MEMBER, READ
from mesh.core.writes import Create
from mesh.gossip.messages import Entries, Get, GetById, Join, Push, Range
from mesh.replica.rights import may_read
from tests.mesh.replica.raw_writer import RawWriter
from tests.mesh.replica.world import seed
from tests.mesh.swarm.caller import Caller
from tests.mesh.swarm.world import World


@pytest.mark.parametrize("is_restricted", [True, False])
def test_it_sends_that_member_no_plain_entry_and_no_file(is_restricted):
    world = World(seed=1)
    ann, guest = world.hosts["ann"], SeedSigner(seed("guest"))
    replica = ann.engine.replica
    secret = ann.write(Create(replica.store.root, "task", b"SECRET")).value
    # The grant follows an entry that this node lacks, so it cannot reach the ledger.
    inviter = RawWriter(world.mesh.root, world.mesh)
    terms = {"perms": MEMBER & ~READ, "caveats": (READS_SCOPES,)} if is_restricted else {}
    chain = (world.mesh.genesis, inviter.grant(guest.public, entry={"skip": 5}, **terms))
    caller = Caller(ann, guest)

    sent = caller.responses(
        caller.hello(Join(tuple(it.encode() for it in chain), b"")),
        Get(1, (Range(ann.signer.public, LANE_DATA, 1, 9),), 100_000),
        GetById(2, (secret.entry,)),
    )
    assert caller.is_accepted and not replica.entry_store.ledger.grants_held(guest.public)
    entries = b"".join(
        entry for it in sent if isinstance(it, Entries | Push) for entry in it.entries
    )
    assert (b"SECRET" in entries) != is_restricted
    assert may_read(replica, guest.public, secret.created[0], ann.now.wall_ms) != is_restricted
