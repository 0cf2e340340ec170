"""
Seeded histories of invitations, added grants, revocations and recoveries, some of them offline.

A member that can still read was not removed, or has been named to a person. The test keeps its own
record of who has invited whom, and judges by who receives a new item.
"""

from __future__ import annotations

import re
from contextlib import nullcontext, suppress
from random import Random

import pytest
from attrs import define, field

from mesh.core.errors import Denied, Precondition
from mesh.core.inputs import USER
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.access.recoverable import (
    has_access,
    names,
    offline,
    recoverable_mesh,
    still_members,
)
from tests.mesh.features.members import Member, Members
from tests.tiers import tiered
from tests.waiting import until

pytestmark = pytest.mark.full


STEPS = 16
MEMBERS_MAX = 7
#: Two members that nobody removes, so that one can always recover the mesh.
HEIRS = ("heir", "spare")


@define
class History:
    mesh: Members
    code: str
    random: Random
    online: dict[str, Member] = field(factory=dict)
    away: set[str] = field(factory=set)
    keys: dict[str, bytes] = field(factory=dict)
    inviters: dict[str, str] = field(factory=dict)
    removed: set[str] = field(factory=set)
    named: set[str] = field(factory=set)
    leader: str = "anna"

    @property
    def hub(self) -> Member:
        return self.online[self.leader]

    def remove(self, name: str) -> None:
        self.removed.add(name)
        for invitee, inviter in self.inviters.items():
            if inviter == name:
                self.remove(invitee)

    def members(self) -> list[str]:
        return [name for name, key in self.keys.items() if has_access(key, at=self.hub)]

    async def settle(self) -> None:
        """Let the online members agree, and stop the nodes that have lost their access."""
        for name in sorted(self.online.keys() - {*self.members()}):
            await self.mesh.close(name)
            del self.online[name]
        for member in self.online.values():
            if member is not self.hub:
                await member.node.find(self.hub.node.listen_addresses[0], USER)
        await self.mesh.agree(*self.online.values())

    async def invite(self, inviter: str, name: str = "") -> None:
        name = name or f"m{len(self.keys)}"
        # A member may lack DELEGATE, or be too deep in a chain.
        with suppress(Denied, Precondition):
            self.online[name] = await self.mesh.join(name, self.online[inviter])
            self.keys[name] = self.online[name].node.node_key
            self.inviters[name] = inviter
            # A person who has been told that a member stays knows that it can go on inviting.
            if inviter in self.removed - self.named:
                self.remove(name)
            await self.mesh.agree(self.online[name], self.hub)

    async def grant_or_revoke(self, actor: str, member: Member) -> None:
        others = [it for it in self.keys if it not in {"anna", actor, *HEIRS}]
        known = [it for it in others if has_access(self.keys[it], at=member)]
        if not known:
            return
        who = self.random.choice(known)
        with suppress(Denied, Precondition):
            if self.random.random() < 0.65:
                await member.do("grant", who=who, role=self.random.choice(["member", "worker"]))
                return
            has_code = actor == self.leader != "anna" and self.random.random() < 0.5
            code = self.code if has_code else None
            result = await member.do("revoke", who=who, recovery_code=code, dry_run=True)
            stays = who in names(result["staying"])
            with pytest.raises(Denied, match="is still a member") if stays else nullcontext():
                result = await member.do("revoke", who=who, recovery_code=code, yes=True)
            self.remove(who)
            self.named.update(names(result["staying"]))
            assert not any(has_access(self.keys[it], at=member) for it in names(result["out"]))
            assert (who in names(result["staying"])) == has_access(self.keys[who], at=member)

    async def recover(self) -> None:
        heir = next((name for name in HEIRS if name != self.leader), None)
        await self.mesh.close(self.leader)
        del self.online[self.leader]
        if self.leader != "anna":
            self.away.add(self.leader)
        self.leader = heir
        result = await self.hub.do("recover", code=self.code, alone=True, yes=True)
        self.named.update(names(result["staying"]))

    async def come_back(self, name: str) -> None:
        """A node that has lost its access meanwhile cannot pass on what it has done offline."""
        if name in self.members():
            self.away.remove(name)
            self.online[name] = member = await self.mesh.open(name)
            await member.node.find(self.hub.node.listen_addresses[0], USER)
            await self.reach_hub(name, member)

    async def reach_hub(self, name: str, member: Member) -> None:
        def has_arrived() -> bool:
            is_equal = member.node.replica.port.roots() == self.hub.node.replica.port.roots()
            return is_equal or name not in self.members()

        await until(has_arrived)

    async def step(self) -> None:
        actor = self.random.choice([self.leader, *sorted({*self.online, *self.away})])
        draw = self.random.random()
        if actor in self.away and draw < 0.7:
            async with offline(self.mesh, actor) as member:
                await self.grant_or_revoke(actor, member)
        elif actor in self.away:
            await self.come_back(actor)
        elif draw < 0.15 and len(self.keys) < MEMBERS_MAX + len(HEIRS):
            await self.invite(actor)
        elif draw < 0.25 and self.away.isdisjoint(HEIRS):
            await self.recover()
        elif draw < 0.5 and actor != self.leader:
            await self.mesh.close(actor)
            del self.online[actor]
            self.away.add(actor)
        else:
            await self.grant_or_revoke(actor, self.online[actor])
            await self.reach_hub(actor, self.online[actor])
        await self.settle()

    async def readers(self) -> set[str]:
        """Start every node that has access, and return those that receive a new item."""
        while stopped := [name for name in self.members() if name not in self.online]:
            self.away.add(stopped[0])
            await self.come_back(stopped[0])
            await self.settle()
        secret = id_bytes(await self.hub.new("Secret"))
        await self.settle()
        return {name for name, it in self.online.items() if it.node.replica.store.exists(secret)}


@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", tiered(range(30), quick=0, full=4))
async def test_whoever_reads_was_not_removed_or_has_been_named(tmp_path, seed):
    async with recoverable_mesh(tmp_path) as (mesh, code):
        history = History(mesh, code, Random(seed))
        history.online["anna"] = mesh.anna
        history.keys["anna"] = mesh.anna.node.node_key
        for name in HEIRS:
            await history.invite("anna", name)
        for _ in range(4):
            await history.invite(history.random.choice(list(history.online)[-3:]))
        for _ in range(STEPS):
            await history.step()
        readers = await history.readers()
        alerts = await still_members(history.hub)
        alerted = {alert.split()[0] for alert in alerts}
        assert readers & history.removed <= history.named | alerted
        assert ("anna" in readers) == (history.leader == "anna")

        # What the alerts advise must finish the removal.
        while alerts := await still_members(history.hub):
            who, option = re.search(r"mesh revoke (\w+)( --recovery-code)?", alerts[0]).groups()
            await history.hub.do("revoke", who=who, recovery_code=option and code, yes=True)
            await history.settle()
        assert alerted.isdisjoint(await history.readers())
