"""Rekeying combined with restored copies: each write of the old key is applied exactly once."""

from __future__ import annotations

from pathlib import Path

import pytest

from capability.ids import root_worknode
from crdt.hlc import pack
from mesh.core.inputs import LOCAL
from mesh.core.records import PutPending
from mesh.core.writes import Increment
from mesh.node.clock import wall_ms
from mesh.node.rekey import rekey_home
from mesh.node.repair import repair_home
from mesh.replica.write.pending import Row
from mesh.storage import Home, SqliteStore
from tests.crash.homes import converge, ticket_of
from tests.waiting import until
from tests.worst.damage import blocked
from tests.worst.homes import checkpoint, copy_home, labelled, pair, tokens, up, write
from tests.worst.rekeying import count, total, wait_for_reissue

pytestmark = pytest.mark.full


@pytest.mark.full
@pytest.mark.parametrize("stop", [0, 5])
async def test_home_restored_to_before_the_reissue_does_not_reissue_twice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stop: int
) -> None:
    a, b = await pair(tmp_path)
    names = ["off 0", "off 1", "off 2"]
    async with up(b) as beta:
        for name in names:
            await write(beta, name, session="s")
        await count(beta, 5)
    async with up(a) as alpha:
        rekey_home(Home(b), await ticket_of(alpha), wall_ms())
        with monkeypatch.context() as patch:
            patch.setattr("mesh.replica.repair.reissue.STEP_ENTRIES_MAX", 1)
            if stop:
                async with up(b, alpha) as beta:
                    reissue = beta.replica.reissue
                    await until(lambda: reissue.done >= stop, "some are said again", within_s=30)
                    assert reissue.is_active
            copy_home(b, tmp_path / "backup")
        async with up(b, alpha) as beta:
            await wait_for_reissue(beta, alpha)
            await write(beta, "and on")
        copy_home(tmp_path / "backup", b)
        assert "restored from a copy" in await blocked(b, alpha)
        repair_home(Home(b))
        async with up(b, alpha) as beta:
            await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
            await wait_for_reissue(beta, alpha)
            for name in (*names, "and on"):
                assert tokens(alpha).count(name) == 1
                assert name in labelled(alpha)
            assert "gone" not in labelled(alpha)
            assert total(alpha) == 5
            assert alpha.replica.forked() == []


@pytest.mark.parametrize("is_sealed", [False, True])
@pytest.mark.parametrize("has_grown", [False, True])
async def test_local_row_signed_by_the_original_is_not_rewritten_by_a_new_key(
    tmp_path: Path, is_sealed: bool, has_grown: bool
) -> None:
    """Whether the write is still pending in the copy, or was forced into its log offline."""
    a, b = await pair(tmp_path)
    copy = tmp_path / "copy"
    with SqliteStore(checkpoint(b)) as store:
        root = root_worknode(store.meta("mesh_id") or b"")
        written_hlc = pack(wall_ms(), 0)
        store.commit([PutPending(1, Row("", written_hlc, Increment(root, 0, "spent", 5)).encode())])
        copy_home(b, copy)
        if has_grown:
            store.commit(
                [PutPending(1, Row("", written_hlc + 1, Increment(root, 0, "spent", 8)).encode())]
            )
    async with up(a) as alpha:
        async with up(b, alpha) as beta:
            await until(lambda: total(alpha) > 0, "the original has sealed it", within_s=30)
            await converge(alpha, beta)
        async with up(copy) as other:
            if is_sealed:
                await write(other, "off line")
            await other.submit([Increment(root, 0, "spent", 100)], level=LOCAL)
        await blocked(copy, alpha)
        rekey_home(Home(copy), await ticket_of(alpha), wall_ms())
        async with up(copy, alpha) as other:
            await wait_for_reissue(other, alpha)
            assert total(alpha) == (108 if has_grown else 105)
            assert tokens(alpha).count("off line") == is_sealed
