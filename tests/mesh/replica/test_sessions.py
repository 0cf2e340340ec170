"""Grants that this node issues: to its own sessions, and to others."""

from __future__ import annotations

import pytest

from capability import permissions
from capability.bodies import CAVEAT_CHILD_PERMS, CAVEAT_GRANTS, SESSION, Scope
from capability.entry import KIND_DATA
from capability.limits import NEVER_MS
from crdt.codec import encode
from mesh.core.effects import Persist, Reply, Send
from mesh.core.errors import Denied
from mesh.core.inputs import LOCAL, IssueGrant
from mesh.core.records import PutEntry
from mesh.core.writes import (
    Append,
    Create,
    SetRegister,
)
from tests.mesh.replica.member import MemberHarness, entries_of, field_of
from tests.mesh.replica.raw_writer import put, raw_writer
from tests.mesh.replica.world import node_of


def test_session_gets_one_grant_per_node_grant_it_uses() -> None:
    harness = MemberHarness()
    harness.node.receive(
        [harness.root.grant(harness.bob.author, perms=permissions.ALL ^ permissions.WRITE)]
    )
    for _ in range(2):
        harness.node.write(field_of(harness, "a"), session="agent")
        harness.node.write(SetRegister(harness.task, 6, "setting", 1), session="agent")
    grants = [a for _, a in harness.node.replica.entry_store.ledger.grants_to(harness.bob.author)]
    assert [a.akind for a in grants].count(SESSION) == 2
    harness.agrees()


def test_issued_grants_are_persisted_as_own_entries() -> None:
    harness = MemberHarness()
    request = IssueGrant(1, b"\1" * 32, 0, (harness.task,), permissions.READ, 8, NEVER_MS)
    effects, _ = harness.node.replica.issue_grant(request, harness.node.now)
    records = [r for e in effects if isinstance(e, Persist) for r in e.records]
    assert [r.own for r in records if isinstance(r, PutEntry)] == [True]


@pytest.mark.parametrize(
    "caveat", [(CAVEAT_CHILD_PERMS, permissions.READ), (CAVEAT_GRANTS, 0)], ids=str
)
def test_node_grant_is_used_when_no_session_grant_is_possible(caveat: tuple[int, int]) -> None:
    harness = MemberHarness()
    carol = raw_writer(harness.mesh, "carol")
    grant = harness.root.grant(carol, caveats=(caveat,))
    node = node_of(harness.mesh, carol.signer, [*harness.node.log()[1:], grant])
    for at in range(2):
        node.write(SetRegister(harness.task, 0, "f", at), session="agent")
    assert [e.header.kind for e in node.log()[-2:]] == [KIND_DATA, KIND_DATA]
    with pytest.raises(Denied):
        node.replica.issue_grant(
            IssueGrant(1, b"\1" * 32, 0, (harness.top,), permissions.WRITE, 8, NEVER_MS), node.now
        )


def test_the_grant_made_for_a_local_write_shows_in_the_frontier() -> None:
    harness = MemberHarness()
    effects = harness.submit(field_of(harness, "a"), level=LOCAL, session="agent")
    harness.node.run(effects + harness.node.replica.seal())
    before = harness.node.replica.port.roots()
    assert harness.node.replica.port.row(harness.bob.author, 0).seq == 1
    harness.node.reload()
    assert harness.node.replica.port.roots() == before


def test_sessions_beyond_the_limit_write_without_a_new_grant(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("mesh.replica.write.session_grants.SESSIONS_MAX", 1)
    harness = MemberHarness()
    harness.node.write(field_of(harness, "a"), session="one")
    replica = harness.node.replica
    grants, writes = replica.port.own_heads(replica.author)
    harness.node.write(field_of(harness, "b"), session="two")
    assert replica.port.own_heads(replica.author) == (grants, writes + 1)
    harness.node.write(field_of(harness, "a", 2), session="one")


def test_own_grant_unblocks_pending_entries() -> None:
    harness = MemberHarness()
    carol = raw_writer(harness.mesh, "carol")
    perms = permissions.READ | permissions.WRITE
    scopes = (Scope(0, ((1, b"task"),), harness.task),)
    twin = harness.node.replica
    effects, grant_id = twin.issue_grant(
        IssueGrant(1, carol.author, 0, (harness.task,), perms, 8, NEVER_MS), harness.node.now
    )
    issued = next(e for e in entries_of(effects) if e.id == grant_id)
    assert issued.body[:40] and scopes[0].id == harness.task
    # The same grant, issued after its audience's first entry has arrived.
    harness = MemberHarness()
    early = carol.data(put(harness.task, "f", "early"), leaf=grant_id)
    harness.node.receive([early])
    assert harness.node.replica.counts()["waiting"] == 1
    effects, again = harness.node.replica.issue_grant(
        IssueGrant(1, carol.author, 0, (harness.task,), perms, 8, NEVER_MS), harness.node.now
    )
    harness.node.run(effects)
    assert again == grant_id
    assert harness.node.replica.counts()["waiting"] == 0
    assert harness.value("f") == "early"
    # Its author may have sent it to this node only.
    assert [entry.id for entry in harness.node.replica.take_new_entries()][-2:] == [
        grant_id,
        early.id,
    ]
    harness.agrees()


def test_the_reply_needs_no_send() -> None:
    harness = MemberHarness()
    effects = harness.submit(field_of(harness, "row"), level=LOCAL)
    assert [type(e) for e in effects] == [Persist, Reply]
    effects = harness.submit(field_of(harness, "a")) + harness.node.replica.seal()
    assert any(isinstance(e, Reply) and e.error is None for e in effects)
    assert not any(isinstance(e, Send) for e in effects)


def test_appends_and_values_are_encoded_as_they_were_given() -> None:
    harness = MemberHarness()
    harness.node.write(Append(harness.task, 0, "log", (0, 1, "two")))
    assert encode((0, 1, "two")) in harness.node.log()[-1].body


def test_a_session_does_not_rename_its_node() -> None:
    harness = MemberHarness()
    root = node_of(harness.mesh, harness.root.signer, [])
    root.write(Create(harness.top, "task", shared_key=b"made by an agent"), session="agent")
    assert root.replica.entry_store.ledger.grants_to(harness.root.author)
    assert root.replica.label(harness.root.author) == ""
