"""The operation `backup`: it includes tokens, and survives unusable paths."""

from __future__ import annotations

import zipfile
from contextlib import closing
from pathlib import Path

import pytest

from mesh.core.errors import MeshError
from mesh.node.clock import wall_ms
from mesh.node.restore import restore_home
from mesh.operations.envelope import status_of
from mesh.operations.tokens import Tokens
from mesh.storage.attempt_logs import LogWriter, log_path
from tests.mesh.features.members import mesh_of


async def test_a_token_works_in_the_restored_home(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        secret = (await members.anna.do("token_create", name="bot"))["token"]
        await members.anna.do("backup", file=str(tmp_path / "backup"))
    home = restore_home(tmp_path / "backup", tmp_path / "restored", wall_ms()).home
    assert Tokens.of(home).find(secret, wall_ms()) is not None
    assert (home / "tokens.json").stat().st_mode & 0o77 == 0


@pytest.mark.parametrize(("name", "status"), [("x" * 300, 422), ("no/such", 422), ("\0", 400)])
async def test_an_unusable_path_is_the_callers_error(
    tmp_path: Path, name: str, status: int
) -> None:
    async with mesh_of(tmp_path) as members:
        with pytest.raises(MeshError) as caught:
            await members.anna.do("backup", file=f"{tmp_path}/{name}")
        assert status_of(caught.value) == status
        assert (await members.anna.do("backup", file=str(tmp_path / "backup")))["entries"]


@pytest.mark.parametrize("no_files", [False, True])
async def test_attempt_logs_are_restored_with_the_files(tmp_path: Path, no_files: bool) -> None:
    async with mesh_of(tmp_path) as members:
        task = await members.anna.new("task")
        with closing(LogWriter(log_path(members.anna.node.home.path, task, 1))) as log:
            log.write("first line\n")
            await members.anna.do("backup", file=str(tmp_path / "backup"), no_files=no_files)
    with zipfile.ZipFile(tmp_path / "backup", "a") as archive:
        archive.writestr("attempts/../../stray.log", "not a log")
    home = restore_home(tmp_path / "backup", tmp_path / "restored", wall_ms()).home
    restored = {path: path.read_text() for path in home.rglob("*.log") if path.name != "node.log"}
    assert restored == ({} if no_files else {log_path(home, task, 1): "first line\n"})
    assert not any(path.stat().st_mode & 0o77 for path in restored)
