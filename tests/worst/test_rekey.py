"""Rekeying: a duplicated or future-dated home continues under a new key and keeps its writes."""

from __future__ import annotations

import os
import shutil
import sys
from functools import partial
from pathlib import Path

import pytest
import trio

from crdt.cells import REGISTER, RegisterCell
from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.core.inputs import LOCAL
from mesh.core.writes import SetRegister
from mesh.node.clock import OFFSET_VARIABLE, wall_ms
from mesh.node.rekey import rekey_home
from mesh.node.repair import repair_home
from mesh.storage import Home
from mesh.transport.tcp import text_of
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.crash.homes import converge, ticket_of, wait_until_member
from tests.crash.rounds import ROOT
from tests.ports import free_address
from tests.waiting import until, wait_until
from tests.worst.homes import copy_home, labelled, pair, tokens, up, write
from tests.worst.rekeying import count, total, wait_for_reissue

pytestmark = pytest.mark.full


async def duplicated_home(tmp_path: Path) -> tuple[Path, Path, Path, Path]:
    """
    Let B and its copy both write, and replicate each one's writes to a different member.

    Returns:
        The homes of A, of C, of B and of B's copy.
    """
    a, b, c = await pair(tmp_path, "b", "c")
    copy = tmp_path / "copy"
    copy_home(b, copy)
    async with up(a) as alpha, up(b, alpha) as beta:
        await write(beta, "by the original", session="s")
        await converge(alpha, beta)
    async with up(c) as gamma, up(copy, gamma) as other:
        await write(other, "by the copy", session="s")
        await count(other, 5)
        await converge(gamma, other)
    return a, c, b, copy


@pytest.mark.full
async def test_writes_of_a_duplicated_home_are_reissued_under_a_new_key(tmp_path: Path) -> None:
    a, c, b, copy = await duplicated_home(tmp_path)
    async with up(a) as alpha, up(c, alpha) as gamma:
        # A and C each have one branch; once they connect, everyone knows of the fork.
        await converge(alpha, gamma)
        await until(lambda: bool(alpha.replica.forked()), "the fork is proven", within_s=30)
        assert "by the original" not in tokens(alpha), "nothing after the fork counts"
        old = Home(copy).seed()
        async with up(copy, alpha):
            pass
        done = rekey_home(Home(copy), await ticket_of(alpha), wall_ms())
        assert done.stranded >= 5 and done.aside.exists()
        assert Home(copy).seed() != old
        async with up(copy, alpha, gamma) as other:
            assert other.node_key == done.node_key
            await wait_for_reissue(other, alpha, gamma)
            for node in (alpha, gamma, other):
                assert tokens(node).count("by the copy") == 1
                assert "by the copy" in labelled(node) and "gone" not in labelled(node)
                assert total(node) == 5
                assert {f"b{n}" for n in range(3)} <= set(tokens(node)), "what counted before"
            await write(other, "and on")
            await converge(other, alpha, gamma)
            # Both copies do the same, and the work of each appears once.
            rekey_home(Home(b), await ticket_of(alpha), wall_ms())
            async with up(b, alpha, gamma, other) as beta:
                await wait_for_reissue(beta, alpha, gamma, other)
                for token in ("by the original", "by the copy", "and on"):
                    assert tokens(alpha).count(token) == 1
                assert total(alpha) == 5


async def test_loose_writes_keep_their_timestamps_and_others_get_new_ones(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    async with up(b) as beta:
        submitted = await write(beta, "off line")
        node = next(
            n
            for n, r in beta.replica.store.worknodes.items()
            if r.creates and "off line" in str(beta.replica.store.cell(n, (0, "title", REGISTER)))
        )
        before = beta.replica.store.cell(node, (0, "title", REGISTER))
        assert isinstance(before, RegisterCell)
        await beta.submit([SetRegister(node, 1, "row", "local")], level=LOCAL)
    async with up(a) as alpha:
        rekey_home(Home(b), await ticket_of(alpha), wall_ms())
        async with up(b, alpha) as beta:
            await wait_for_reissue(beta, alpha)
            after = alpha.replica.store.cell(node, (0, "title", REGISTER))
            assert isinstance(after, RegisterCell)
            assert (after.hlc, after.value) == (before.hlc, "off line")
            creation = next(iter(alpha.replica.store.worknodes[node].creates.values()))
            assert creation.hlc > submitted.hlc
            row = alpha.replica.store.cell(node, (1, "row", REGISTER))
            assert isinstance(row, RegisterCell) and row.value == "local"
            assert alpha.replica.forked() == []


@pytest.mark.full
async def test_rekey_waits_for_every_member_before_reissuing_stranded_writes(
    tmp_path: Path,
) -> None:
    """C has the old key's writes and is away, so reissuing now would duplicate them."""
    a, c, b, copy = await duplicated_home(tmp_path)
    async with up(a) as alpha:
        rekey_home(Home(copy), await ticket_of(alpha), wall_ms())
        async with up(copy, alpha) as other:
            await wait_until_member(other)
            await converge(other, alpha)
            await until(lambda: bool(other.replica.reissue.synced), "it has met A", within_s=30)
            assert other.replica.reissue.is_active
            assert other.status()["stranded"] == {
                "entries": len(other.replica.reissue.entries),
                "waits_for": ["c"],
            }
            # The new key may write meanwhile.
            await write(other, "in between")
            async with up(c, alpha) as gamma:
                await wait_for_reissue(other, alpha, gamma)
                for token in ("by the original", "by the copy", "in between"):
                    assert tokens(gamma).count(token) <= 1
                assert tokens(gamma).count("by the copy") == 1
                assert total(gamma) == 5
    del b


async def test_operator_can_accept_confirmation_from_one_member(tmp_path: Path) -> None:
    a, _, _, copy = await duplicated_home(tmp_path)
    async with up(a) as alpha:
        rekey_home(Home(copy), await ticket_of(alpha), wall_ms(), accept_absent=True)
        async with up(copy, alpha) as other:
            await wait_for_reissue(other, alpha)
            assert tokens(alpha).count("by the copy") == 1


#: Less than the lifetime of the grants, which is checked against timestamps.
AHEAD_MS = 300_000
FUTURE = """
import sys
from pathlib import Path
import trio
from capability.ids import root_worknode
from mesh.core.inputs import LOCAL
from mesh.core.writes import Increment, SetRegister
from mesh.node.node import open_node
from tests.worst.homes import write

async def main():
    peers = [(host, int(port)) for host, port in (t.split(":") for t in sys.argv[2:] if t)]
    async with open_node(Path(sys.argv[1]), listen=(), mdns=False, peers=peers) as node:
        root = root_worknode(node.mesh_id)
        await write(node, "from the future")
        await node.submit([Increment(root, 0, "spent", 7)])
        with trio.move_on_after(20):
            while peers and not any(peer["in_sync"] for peer in node.status()["peers"]):
                await trio.sleep(0.05)
        await node.submit([SetRegister(root, 1, "row", "x")], level=LOCAL)

trio.run(main)
"""


@pytest.mark.full
@pytest.mark.parametrize("is_sent", [True, False])
async def test_future_dated_log_is_ended_and_reissued(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_sent: bool
) -> None:
    a, b = await pair(tmp_path)
    async with up(a) as alpha:
        address = text_of(alpha.listen_addresses[0]) if is_sent else ""
        run = partial(
            trio.run_process,
            [sys.executable, "-c", FUTURE, str(b), address],
            cwd=ROOT,
            env={**os.environ, "PYTHONPATH": str(ROOT), OFFSET_VARIABLE: str(AHEAD_MS)},
        )
        await run()
        if is_sent:
            await until(lambda: alpha.replica.counts()["parked"] > 0, "parked", within_s=30)
            assert "from the future" not in tokens(alpha)
        rekey_home(Home(b), await ticket_of(alpha), wall_ms())
        async with up(b, alpha) as beta:
            await wait_for_reissue(beta, alpha)
            assert tokens(alpha).count("from the future") == 1
            assert "from the future" in labelled(alpha)
            assert total(alpha) == 7
            assert beta.status()["clock"]
            assert beta.replica.entry_store.clock.last >> 16 < wall_ms() + 60_000
            await write(beta, "at its time")
            await converge(alpha, beta)
            assert tokens(alpha).count("at its time") == 1
        before = alpha.replica.state_hash()
    # When that time arrives, nothing is applied a second time.
    monkeypatch.setattr("mesh.node.clock._offset_ms", AHEAD_MS + 120_000)
    async with up(a) as alpha:
        assert total(alpha) == 7
        assert tokens(alpha).count("from the future") == 1
        assert alpha.replica.state_hash() == before


@pytest.mark.full
async def test_interrupted_rekey_is_completed(tmp_path: Path) -> None:
    a, _, _, copy = await duplicated_home(tmp_path)
    async with up(a) as alpha:
        ticket = await ticket_of(alpha)
    before = tmp_path / "before"
    copy_home(copy, before)
    done = rekey_home(Home(copy), ticket, wall_ms())
    # As after a crash when only the database had been moved into place.
    key = Home(copy).key_path
    key.rename(key.with_name("identity.key.next"))
    shutil.copyfile(done.old_key, key)
    key.chmod(0o600)
    mark = Home(copy).database_path.with_name("mesh.db.repairing")
    mark.write_text(f"{done.aside.name} key")
    assert repair_home(Home(copy)).reason == "a change of key was interrupted"
    async with up(a) as alpha, up(copy, alpha) as other:
        assert other.node_key == done.node_key
        await wait_until_member(other)
        await converge(alpha, other)


@pytest.mark.full
async def test_interrupted_steps_resume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = await pair(tmp_path)
    names = [f"off {number}" for number in range(12)]
    async with up(b) as beta:
        for name in names:
            await write(beta, name, session="s")
    async with up(a) as alpha:
        rekey_home(Home(b), await ticket_of(alpha), wall_ms())
        # The set's removals refer to additions that an earlier step has reissued.
        monkeypatch.setattr("mesh.replica.repair.reissue.STEP_ENTRIES_MAX", 1)
        for stop in (2, 15, 30):
            async with up(b, alpha) as beta:
                reissue = beta.replica.reissue
                await until(lambda: reissue.done >= stop, "some are said again", within_s=30)  # noqa: B023
                assert reissue.is_active
        async with up(b, alpha) as beta:
            await wait_for_reissue(beta, alpha)
            for name in names:
                assert tokens(alpha).count(name) == 1
            assert set(names) <= labelled(alpha) and "gone" not in labelled(alpha)
            assert alpha.replica.forked() == []


@pytest.mark.full
async def test_key_replaced_twice_is_not_awaited(tmp_path: Path) -> None:
    """The first of the two new keys never connected to a peer, and never will."""
    a, b = await pair(tmp_path)
    async with up(b) as beta:
        await write(beta, "off line")
    async with up(a) as alpha:
        first = rekey_home(Home(b), await ticket_of(alpha), wall_ms())
        second = rekey_home(Home(b), await ticket_of(alpha), wall_ms())
        assert second.stranded == first.stranded > 0
        async with up(b, alpha) as beta:
            await wait_for_reissue(beta, alpha)
            assert tokens(alpha).count("off line") == 1
            # Nor would a repair wait for it.
            assert set(beta.replica.recovery.absent()) <= {alpha.node_key}


async def test_refused_rekey_changes_nothing(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    foreign, _ = await pair(tmp_path / "elsewhere")
    async with up(a) as alpha, up(foreign) as stranger:
        good, other = await ticket_of(alpha), await ticket_of(stranger)
    before = {p.name: p.read_bytes() for p in b.iterdir() if p.is_file()}
    with pytest.raises(UsageError):
        rekey_home(Home(b), good[:-3], wall_ms())
    with pytest.raises(Conflict, match="ticket is for"):
        rekey_home(Home(b), other, wall_ms())
    with pytest.raises(Precondition, match="expired"):
        rekey_home(Home(b), good, wall_ms() + 2 * 86_400_000)
    assert {p.name: p.read_bytes() for p in b.iterdir() if p.is_file()} == before


@pytest.mark.full
def test_two_running_copies_end_as_two_members(tmp_path: Path) -> None:
    """Using the real command: the writes of both copies appear exactly once."""
    a, b, copy = (Machine(tmp_path / name) for name in ("a", "b", "copy"))
    network_options = ("--listen", free_address(), "--no-mdns")
    try:
        a.ok("init", "--name", "acme")
        a.ok("up", *network_options)
        b.ok("join", a.ok("invite")["ticket"], "--name", "b", *LOOPBACK_ONLY)
        b.ok("down")
        copy_home(b.home, copy.home)
        a.ok("down")
        for machine, title in ((b, "by b"), (copy, "by its copy")):
            machine.ok("up", *LOOPBACK_ONLY)
            machine.ok("create", title)
            machine.ok("update", machine.ok("list")[0]["id"], "--set", f"priority={len(title) % 5}")
        a.ok("up", *network_options)
        stopped = wait_until(
            lambda: [m for m in (b, copy) if m.ok("status")["blocked"]], within_s=40
        )
        assert len(stopped) == 1, "the copy that came second stops"
        (late,) = stopped
        doctor = late.run("doctor")
        assert doctor.returncode == 1 and "BAD  log" in doctor.stdout
        assert late.fails(2, "doctor", "--ticket", "x")["hint"].startswith("use it with")
        late.ok("down")
        old = late.ok("status")["node_id"]
        done = late.ok("doctor", "--repair", "--ticket", a.ok("invite")["ticket"])
        assert done["node_id"] != old and done["stranded"] >= 2
        assert Path(done["old_key"]).exists()
        assert "BAD  old key" in late.run("doctor").stdout
        late.ok("up", *LOOPBACK_ONLY)
        wait_until(lambda: _titles(a) == ["by b", "by its copy"], within_s=40)
        for machine in (a, b, copy):
            wait_until(lambda: _titles(machine) == ["by b", "by its copy"], within_s=40)  # noqa: B023
            assert machine.ok("status")["forked"] == []
        wait_until(lambda: "old key" not in late.run("doctor").stdout, within_s=40)
        late.ok("create", "and on")
        wait_until(lambda: "and on" in _titles(b), within_s=40)
    finally:
        for machine in (a, b, copy):
            machine.end()


@pytest.mark.full
def test_doctor_reports_a_future_dated_log(tmp_path: Path) -> None:
    machine = Machine(tmp_path / "a")
    machine.ok("init", "--name", "acme")
    machine.ok("create", "from the future", **{OFFSET_VARIABLE: str(3_600_000)})
    doctor = machine.run("doctor").stdout
    assert "BAD  stamps" in doctor and "in the future" in doctor
    assert "mesh doctor --repair --ticket" in doctor


def _titles(machine: Machine) -> list[str]:
    return sorted(row["title"] for row in machine.ok("list"))
