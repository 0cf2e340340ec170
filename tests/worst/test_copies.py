"""Detection and recovery of a home that was restored from a backup or runs twice."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from capability.ids import root_worknode
from capability.verdict import Verdict
from crdt.cells import LOG, DotCell
from mesh.core.errors import Precondition
from mesh.node.node import Node
from mesh.node.repair import repair_home
from mesh.storage import Home, SqliteStore
from tests.crash.homes import converge, wait_until_member
from tests.waiting import until
from tests.worst.damage import blocked, flip, offset_of
from tests.worst.homes import checkpoint, copy_home, labelled, pair, tokens, up, write

pytestmark = pytest.mark.full


async def test_restored_home_recovers_its_own_entries_and_resumes(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    copy_home(b, tmp_path / "backup")
    async with up(a) as alpha:
        async with up(b, alpha) as beta:
            await write(beta, "after the back-up", session="new")
            before = await converge(alpha, beta)
        copy_home(tmp_path / "backup", b)
        assert "restored from a copy" in await blocked(b, alpha)
        # A restart alone does not lift the block, whichever peer it meets.
        async with up(b) as beta:
            assert "restored from a copy" in beta.replica.writer.blocked
        cursor = _last_cursor(b)
        done = repair_home(Home(b))
        assert done.waits and done.kept == 0 and "restored" in done.reason
        async with up(b) as beta:
            expected_reason = (
                f"before it writes again it waits for {alpha.node_key.hex()[:8]} to report"
            )
            assert expected_reason in beta.replica.writer.blocked
            assert 0 < cursor < beta.replica.next_cursor - 1, "cursors never come again"
        async with up(b, alpha) as beta:
            await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
            assert await converge(alpha, beta) == before
            await write(beta, "and on")
            await converge(alpha, beta)
            assert tokens(beta).count("after the back-up") == tokens(beta).count("and on") == 1
            assert alpha.replica.forked() == beta.replica.forked() == []
        assert repair_home(Home(b)).reason == ""


async def test_offline_writes_after_a_restore_are_signed_again(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    copy_home(b, tmp_path / "backup")
    async with up(a) as alpha:
        async with up(b, alpha) as beta:
            await write(beta, "after the back-up", session="new")
            await converge(alpha, beta)
        copy_home(tmp_path / "backup", b)
        async with up(b) as beta:
            for number in range(3):
                # Sessions that the mesh knows, and some that it does not.
                last = await write(beta, f"off line {number}", session=f"s{number}")
        assert "restored" in await blocked(b, alpha)
        done = repair_home(Home(b))
        assert done.kept >= 12 and done.aside is not None and done.aside.exists()
        again = repair_home(Home(b))
        assert again.waits and again.aside is None, "what was set aside stays"
        async with up(b, alpha) as beta:
            await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
            await converge(alpha, beta)
            for node in (alpha, beta):
                present = tokens(node)
                for token in ["after the back-up", *(f"off line {n}" for n in range(3))]:
                    assert present.count(token) == 1, (token, present)
                    assert token in labelled(node)
                assert "gone" not in labelled(node), "removals name what they removed"
                assert node.replica.forked() == []
                verdicts = node.replica.table.verdicts[1 : node.replica.table.last + 1]
                assert set(verdicts) == {Verdict.COUNTS}
            cell = beta.replica.store.cell(*_notes(beta))
            assert isinstance(cell, DotCell)
            stamps = {hlc for hlc, _ in cell.dots.values()}
            assert last.hlc in stamps, "with the stamp at which it was written"
            await write(beta, "and on")
            await converge(alpha, beta)
        async with up(b, alpha) as beta:
            await converge(alpha, beta)
            assert beta.replica.writer.blocked == ""


async def test_interrupted_repair_still_signs_writes_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Unreplicated entries must not stay at positions where peers have different ones."""
    a, b = await pair(tmp_path)
    copy_home(b, tmp_path / "backup")
    async with up(a) as alpha:
        async with up(b, alpha) as beta:
            await write(beta, "after the back-up")
            await converge(alpha, beta)
        copy_home(tmp_path / "backup", b)
        async with up(b) as beta:
            await write(beta, "off line")
        await blocked(b, alpha)
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr("mesh.node.repair.install_replacement", _interrupt)
            repair_home(Home(b))
        done = repair_home(Home(b))
        assert done.reason == "a repair was interrupted" and done.kept >= 4
        async with up(b, alpha) as beta:
            await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
            await converge(alpha, beta)
            assert tokens(alpha).count("off line") == tokens(alpha).count("after the back-up") == 1


async def test_corruption_in_a_restored_home_needs_no_new_key(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    copy_home(b, tmp_path / "backup")
    async with up(a) as alpha:
        async with up(b, alpha) as beta:
            await write(beta, "after the back-up")
            await converge(alpha, beta)
        copy_home(tmp_path / "backup", b)
        async with up(b) as beta:
            await write(beta, "off line")
        await blocked(b, alpha)
        path = checkpoint(b)
        flip(path, offset_of(path, b"a1"))
        assert repair_home(Home(b)).unreadable == 1
        async with up(b, alpha) as beta:
            await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
            await converge(alpha, beta)
            assert tokens(alpha).count("off line") == tokens(alpha).count("after the back-up") == 1


def _interrupt(home: Home) -> None:
    raise KeyboardInterrupt


def _notes(node: Node) -> tuple[bytes, tuple[int, str, int]]:
    return root_worknode(node.mesh_id), (0, "notes", LOG)


def _last_cursor(home: Path) -> int:
    with SqliteStore(Home(home).database_path) as store:
        return store.last_cursor()


@pytest.mark.full
async def test_recovery_waits_for_the_member_with_later_entries(tmp_path: Path) -> None:
    a, b, c = await pair(tmp_path, "b", "c")
    copy_home(b, tmp_path / "backup")
    # Only C receives it; then A and the restored B connect without C.
    async with up(c) as gamma, up(b, gamma) as beta:
        await write(beta, "known to c alone")
        await converge(beta, gamma)
    async with up(a) as alpha, up(c) as gamma:
        copy_home(tmp_path / "backup", b)
        assert "restored" in await blocked(b, gamma)
        assert repair_home(Home(b)).waits
        async with up(b, alpha) as beta:
            expected_reason = f"waits for c ({gamma.node_key.hex()[:8]}) to report"
            await until(
                lambda: expected_reason in beta.replica.writer.blocked, "names c", within_s=30
            )
            with pytest.raises(Precondition, match=re.escape(expected_reason)):
                await write(beta, "too early")
        async with up(b, alpha, gamma) as beta:
            await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
            await converge(alpha, beta, gamma)
            assert tokens(alpha).count("known to c alone") == 1
            assert "too early" not in tokens(alpha)
            assert alpha.replica.forked() == []


@pytest.mark.full
async def test_operator_can_accept_confirmation_from_one_member(tmp_path: Path) -> None:
    a, b, _ = await pair(tmp_path, "b", "c")
    copy_home(b, tmp_path / "backup")
    async with up(a) as alpha:
        async with up(b, alpha) as beta:
            await write(beta, "after the back-up")
            await converge(alpha, beta)
        copy_home(tmp_path / "backup", b)
        assert "restored" in await blocked(b, alpha)
        repair_home(Home(b), accept_absent=True)
        async with up(b, alpha) as beta:
            await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
            await write(beta, "and on")
            await converge(alpha, beta)


async def test_cloned_home_is_noticed_and_the_clone_catches_up(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    clone = tmp_path / "clone"
    copy_home(b, clone)
    async with up(a) as alpha:
        async with up(b, alpha) as beta:
            await write(beta, "by the original")
            await converge(alpha, beta)
            async with up(clone) as other:
                await wait_until_member(other)
                await write(other, "by the clone, off line")
            # Both run; the one that connects to the mesh second detects the other.
            assert "the same home runs twice" in await blocked(clone, alpha)
            assert alpha.replica.forked() == []
        # The original is stopped permanently, and the copy replaces it with the work of both.
        assert repair_home(Home(clone)).kept
        async with up(clone, alpha) as other:
            await until(lambda: not other.replica.writer.blocked, "it may write again", within_s=30)
            await converge(alpha, other)
            for token in ("by the original", "by the clone, off line"):
                assert tokens(alpha).count(token) == 1
            assert alpha.replica.forked() == []
