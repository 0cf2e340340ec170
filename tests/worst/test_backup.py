"""A home restored from a backup is complete and does not harm the running mesh."""

from __future__ import annotations

import zipfile
from itertools import count
from pathlib import Path

import pytest
import trio

from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.node.backup import back_up
from mesh.node.clock import wall_ms
from mesh.node.node import Node
from mesh.node.repair import repair_home
from mesh.node.restore import RestoreResult, restore_home
from mesh.storage import Home, HomeExists
from tests.crash.homes import converge, found_mesh
from tests.waiting import until
from tests.worst.homes import pair, tokens, up, write

pytestmark = pytest.mark.full


def backed_up(home: Path, target: Path) -> Path:
    back_up(Home(home), target, wall_ms())
    return target


def restored(file: Path, home: Path) -> RestoreResult:
    return restore_home(file, home, wall_ms())


async def may_write(node: Node) -> None:
    await until(lambda: not node.replica.writer.blocked, "it may write again", within_s=30)


async def test_restored_node_recovers_later_entries_before_writing(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    async with up(a) as alpha:
        async with up(b, alpha) as beta:
            file = await trio.to_thread.run_sync(backed_up, b, tmp_path / "b.backup")
            await write(beta, "after the back-up", session="new")
            before = await converge(alpha, beta)
        done = restored(file, tmp_path / "again")
        assert done.waits and done.node_key == beta.node_key
        async with up(done.home) as beta:
            with pytest.raises(Precondition, match="being repaired"):
                await write(beta, "too early")
        async with up(done.home, alpha) as beta:
            await may_write(beta)
            assert await converge(alpha, beta) == before
            await write(beta, "and on")
            await converge(alpha, beta)
            assert tokens(alpha).count("after the back-up") == tokens(alpha).count("and on") == 1
            assert alpha.replica.forked() == beta.replica.forked() == []


async def test_restored_node_does_not_write_while_the_original_does(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    file = backed_up(b, tmp_path / "b.backup")
    again = restored(file, tmp_path / "again").home
    async with up(a) as alpha:
        async with up(b, alpha) as original:
            await write(original, "by the original")
            await converge(alpha, original)
        async with up(again, alpha) as copy:
            await until(
                lambda: "still running" in copy.replica.writer.blocked, "it is noticed", within_s=30
            )
            with pytest.raises(Precondition, match="still running"):
                await write(copy, "too early")
        # The original is stopped permanently, and the operator confirms that.
        assert repair_home(Home(again)).waits
        async with up(again, alpha) as copy:
            await may_write(copy)
            await write(copy, "by the copy")
            await converge(alpha, copy)
            assert tokens(alpha).count("by the copy") == tokens(alpha).count("by the original") == 1
            assert alpha.replica.forked() == []


@pytest.mark.full
async def test_backup_under_heavy_writes_is_a_consistent_snapshot(tmp_path: Path) -> None:
    home = found_mesh(tmp_path / "a")
    async with up(home) as node:
        written: list[str] = []

        async def storm() -> None:
            for number in range(200):
                await write(node, f"t{number:03}")
                written.append(f"t{number:03}")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(storm)
            while len(written) < 20:  # noqa: ASYNC110
                await trio.sleep(0.001)
            # On a busy machine a backup may finish before the next write.
            for tries in count():
                at_least = len(written)
                assert at_least < 200, "it was written meanwhile"
                path = tmp_path / f"{tries}.backup"
                file = await trio.to_thread.run_sync(backed_up, home, path)
                if len(written) > at_least:
                    break
            at_most = len(written) + 1
    done = restored(file, tmp_path / "again")
    assert not done.waits, "nobody else has anything of a mesh of one"
    async with up(done.home) as node:
        present = tokens(node)
        assert at_least <= len(present) <= at_most
        assert present == [f"t{number:03}" for number in range(len(present))], "without a gap"
        await write(node, "and on")


def test_corrupt_backup_is_refused_with_the_reason(tmp_path: Path) -> None:
    file = backed_up(found_mesh(tmp_path / "a"), tmp_path / "a.backup")
    original = file.read_bytes()
    assert file.stat().st_mode & 0o077 == 0
    for bad in (
        b"",
        b"text",
        original[: len(original) // 2],
        _flipped(original, len(original) // 3),
    ):
        file.write_bytes(bad)
        with pytest.raises(Precondition, match="is damaged or is not a backup"):
            restored(file, tmp_path / "again")
        assert not Home(tmp_path / "again").exists
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("backup.json", "[]")
    with pytest.raises(Precondition, match="manifest is invalid"):
        restored(file, tmp_path / "again")
    # A refused restore leaves nothing that obstructs an intact one.
    file.write_bytes(original)
    restored(file, tmp_path / "again")


def _flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 0x10]) + data[at + 1 :]


def test_nothing_is_overwritten(tmp_path: Path) -> None:
    home = found_mesh(tmp_path / "a")
    file = backed_up(home, tmp_path / "a.backup")
    with pytest.raises(Conflict, match="exists"):
        backed_up(home, file)
    with pytest.raises(HomeExists):
        restored(file, home)


def test_killed_restore_can_be_restarted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = backed_up(found_mesh(tmp_path / "a"), tmp_path / "a.backup")
    with monkeypatch.context() as patch:
        patch.setattr("mesh.node.restore.sync_folder", _killed)
        with pytest.raises(KeyboardInterrupt):
            restored(file, tmp_path / "again")
    assert not Home(tmp_path / "again").exists
    done = restored(file, tmp_path / "again")
    assert sorted(path.name for path in done.home.iterdir()) == [
        "identity.key",
        "mesh.db",
        "node.lock",
    ]


def _killed(_: Path) -> None:
    raise KeyboardInterrupt


def test_encrypted_backup_needs_its_passphrase(tmp_path: Path) -> None:
    home, secret, wrong = found_mesh(tmp_path / "a"), tmp_path / "secret", tmp_path / "wrong"
    secret.write_text("correct horse\n")
    wrong.write_text("battery staple")
    file = tmp_path / "a.backup"
    with pytest.raises(UsageError, match="cannot be read"):
        back_up(Home(home), file, wall_ms(), passphrase_file=tmp_path / "none")
    back_up(Home(home), file, wall_ms(), passphrase_file=secret)
    assert file.stat().st_mode & 0o077 == 0 and b"mesh.db" not in file.read_bytes()
    with pytest.raises(UsageError, match="encrypted with a passphrase"):
        restored(file, tmp_path / "again")
    with pytest.raises(Precondition, match=r"cannot decrypt .*: another passphrase"):
        restore_home(file, tmp_path / "again", wall_ms(), passphrase_file=wrong)
    assert not Home(tmp_path / "again").exists
    done = restore_home(file, tmp_path / "again", wall_ms(), passphrase_file=secret)
    assert sorted(path.name for path in done.home.iterdir()) == [
        "identity.key",
        "mesh.db",
        "node.lock",
    ]
