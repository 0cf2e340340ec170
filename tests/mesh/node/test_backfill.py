"""State-first bootstrap: the new member works while the log is backfilled."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
from attrs import evolve

from capability.entry import Entry
from mesh.core.chunks import META_BACKFILL
from mesh.core.errors import NotHereYet
from mesh.node.backup import back_up
from mesh.node.clock import wall_ms
from mesh.node.node import Node
from mesh.replica.bootstrap import backfill, sender
from mesh.replica.bootstrap.sender import BootstrapSender
from mesh.replica.state.entry_store import META_BOOTSTRAP_FAILED, META_UNVERIFIED
from mesh.storage import Home, SqliteStore, bootstrap
from mesh.storage.bundles import pack_entries
from tests.crash.homes import converge, found_mesh, invite
from tests.mesh.node.snapshots import bootstrapped, in_log, in_sync, is_verified, meta
from tests.waiting import until
from tests.worst.homes import tokens, up, write


@pytest.fixture(autouse=True)
def _small(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Transfer a log of any length in many chunks and parts, and only on request."""
    monkeypatch.setattr(sender, "BOOTSTRAP_ENTRIES_MIN", 1)
    monkeypatch.setattr(sender, "PART_BYTES", 300)
    monkeypatch.setattr(bootstrap, "BUNDLE_ENTRIES", 3)
    monkeypatch.setattr(backfill, "START_DELAY_MS", 3_600_000)
    return


def some_task(node: Node) -> bytes:
    store = node.replica.store
    return next(at for at, record in store.worknodes.items() if record.creates)


@pytest.mark.full
async def test_member_works_while_the_log_is_backfilled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with up(found_mesh(tmp_path / "a")) as alpha:
        home = await bootstrapped(alpha, tmp_path / "b")
        assert meta(home, META_BACKFILL) is not None
        async with up(home) as beta:
            assert tokens(beta) == ["a0", "a1", "a2"]
            await write(beta, "b0")
            await converge(alpha, beta)
            with pytest.raises(NotHereYet, match="new member"):
                beta.replica.entry_store.touching(some_task(beta))
            with pytest.raises(NotHereYet, match="still receiving data"):
                back_up(beta.home, tmp_path / "copy", wall_ms())
            assert not (tmp_path / "copy").exists()
            assert beta.status()["lent_by"] == alpha.node_key.hex()
            # Otherwise the sender could leave and take the only copy of the log with it.
            await until(lambda: in_sync(beta), "it was compared", within_s=30)
            assert not in_sync(alpha)
        # If it is stopped before the log has arrived, it resumes.
        monkeypatch.setattr(backfill, "START_DELAY_MS", 0)
        async with up(home) as beta:
            assert tokens(beta) == ["a0", "a1", "a2", "b0"]
            await until(lambda: is_verified(beta), "it has come and is checked", within_s=30)
            assert in_log(beta, "loan.whole") and in_log(beta, "loan.checked")
            machines = alpha._parts.driver.engine.machines.all
            assert [
                machine.transfers for machine in machines if isinstance(machine, BootstrapSender)
            ] == [{}]
            assert beta.replica.entry_store.touching(some_task(beta))
            assert beta.status()["lent_by"] == ""
            await write(beta, "b1")
            await converge(alpha, beta)
            await until(lambda: in_sync(alpha), "who has all could go on alone", within_s=30)
    with SqliteStore(Home(home).database_path) as store:
        assert store.meta(META_UNVERIFIED) is store.meta(META_BACKFILL) is None
        assert store.check() == []


@pytest.mark.full
async def test_false_log_is_discarded_but_own_entries_are_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unsigned(entries: list[Entry]) -> bytes:
        return pack_entries([evolve(entry, signature=bytes(64)) for entry in entries])

    async with up(found_mesh(tmp_path / "a")) as alpha:
        home = await bootstrapped(alpha, tmp_path / "b")
        monkeypatch.setattr(bootstrap, "pack_entries", unsigned)
        monkeypatch.setattr(backfill, "START_DELAY_MS", 0)
        async with up(home) as beta:
            await write(beta, "mine")
            await until(lambda: in_log(beta, "loan.false"), "it is found out", within_s=30)
            await until(lambda: is_verified(beta), "it is thrown away", within_s=30)
            await converge(alpha, beta)
            assert tokens(alpha) == tokens(beta) == ["a0", "a1", "a2", "mine"]


async def test_entries_that_cannot_wait_for_backfill_arrive_by_repair(tmp_path: Path) -> None:
    async with up(found_mesh(tmp_path / "a")) as alpha:
        home = await bootstrapped(alpha, tmp_path / "b")
        async with up(home) as beta:
            await write(beta, "mine")
            # As a revocation does.
            beta.replica.entry_store.fold.fold_later({some_task(beta)})
            await until(lambda: is_verified(beta), "the engine restarts", within_s=30)
            await converge(alpha, beta)
            assert tokens(beta) == ["a0", "a1", "a2", "mine"]
            assert beta.replica.entry_store.touching(some_task(beta))


async def test_departed_backfill_source_is_not_awaited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backfill, "SENDER_TIMEOUT_MS", 0)
    monkeypatch.setattr(backfill, "RECONNECT_MS", 50)
    async with up(found_mesh(tmp_path / "a")) as alpha:
        other = await invite(alpha, tmp_path / "c")
        async with up(other) as gamma:
            await converge(alpha, gamma)
        home = await bootstrapped(alpha, tmp_path / "b")
        async with up(home) as beta:
            await write(beta, "mine")
            await converge(alpha, beta)
        async with up(other) as gamma:
            await converge(alpha, gamma)
    async with up(other) as gamma, up(home, gamma) as beta:
        await until(lambda: is_verified(beta), "the bootstrap data is discarded", within_s=30)
        await converge(gamma, beta)
        assert tokens(beta) == ["a0", "a1", "a2", "mine"]


async def test_two_members_awaiting_the_same_log_keep_their_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backfill, "SENDER_TIMEOUT_MS", 0)
    monkeypatch.setattr(backfill, "RECONNECT_MS", 50)
    async with up(found_mesh(tmp_path / "a")) as alpha:
        homes = [await bootstrapped(alpha, tmp_path / name) for name in "bc"]
    async with up(homes[0]) as beta, up(homes[1], beta) as gamma:
        await write(gamma, "c0")
        await until(lambda: "c0" in tokens(beta), "they have met", within_s=30)
        await trio.sleep(0.3)
        for node in (beta, gamma):
            assert node.replica.entry_store.reader.meta(META_BOOTSTRAP_FAILED) is None
            assert "a0" in tokens(node)
