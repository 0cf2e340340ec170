"""Files on one node: attaching, saving, limits, deletion and expiry."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.errors import Conflict, NotFound, Precondition, Unavailable, UsageError
from mesh.core.file_names import NAME_BYTES_MAX, safe_file_name
from mesh.features.files.storage import FileStorage
from mesh.node.clock import wall_ms
from mesh.node.restore import restore_home
from mesh.worknode.outputs.files import FILE_BYTES_MAX
from tests.mesh.features.files.helpers import advance, attach, read
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full


@pytest.mark.parametrize("data", [b"", b"hello", os.urandom(5_000_000)], ids=len)
async def test_a_file_is_saved_by_id_or_hash(tmp_path: Path, data: bytes) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task")
        file = await attach(mesh.anna, task, data, role="bundle", meta={"tip": "a", "base": "b"})
        assert file["sha256"] == hashlib.sha256(data).hexdigest()
        assert (file["size"], file["media_type"]) == (len(data), "text/plain")
        assert file["meta"] == {"base": "b", "tip": "a"}
        assert await mesh.anna.do("file_list", node=task, role="bundle") == [file]
        assert await mesh.anna.do("file_list", node=task, role="log") == []
        for reference in (file["short"], file["sha256"]):
            saved = await mesh.anna.do("file_get", file=reference, to=str(tmp_path))
            assert saved["path"] == str(tmp_path / "report.txt")
            assert (tmp_path / "report.txt").read_bytes() == data


async def test_attaching_again_adds_nothing(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task")
        first = await attach(mesh.anna, task, b"one")
        assert await attach(mesh.anna, task, b"one") == first
        assert (await attach(mesh.anna, task, b"two"))["id"] != first["id"]


async def test_saving_replaces_nothing_without_force(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        file = await attach(mesh.anna, "/", b"theirs")
        target = tmp_path / "mine"
        target.write_bytes(b"mine")
        with pytest.raises(Conflict):
            await mesh.anna.do("file_get", file=file["id"], to=str(target))
        assert target.read_bytes() == b"mine"
        await mesh.anna.do("file_get", file=file["id"], to=str(target), force=True)
        assert target.read_bytes() == b"theirs"


async def test_one_bad_path_attaches_nothing(tmp_path: Path) -> None:
    good, huge, pipe = tmp_path / "good", tmp_path / "huge", tmp_path / "pipe"
    good.write_bytes(b"x")
    huge.touch()
    os.truncate(huge, FILE_BYTES_MAX + 1)
    os.mkfifo(pipe)
    async with mesh_of(tmp_path) as mesh:
        for bad in (huge, pipe, tmp_path, tmp_path / "missing", "relative"):
            with pytest.raises((UsageError, NotFound), match=Path(bad).name):
                await mesh.anna.do("attach", node="/", files=[str(good), str(bad)])
        assert await mesh.anna.do("file_list", node="/") == []
        assert FileStorage.of(mesh.anna.node).blobs.scan() == {}


async def test_the_quota_refuses_and_deletion_makes_room(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        FileStorage.of(mesh.anna.node).quota = lambda: 100
        file = await attach(mesh.anna, "/", b"a" * 60)
        with pytest.raises(Precondition, match="60 B of its 100 B"):
            await attach(mesh.anna, "/", b"b" * 60)
        await mesh.anna.do("file_delete", file=file["id"])
        await attach(mesh.anna, "/", b"b" * 60)
        with pytest.raises(NotFound, match="was deleted"):
            await mesh.anna.do("file_get", file=file["id"], to=str(tmp_path))


async def test_content_stays_until_its_last_attachment_is_deleted(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        files = [await attach(anna, await anna.new(title), b"same") for title in "abc"]
        await anna.do("file_delete", file=files[0]["id"])
        assert "attached elsewhere" in "".join(anna.context.warnings)
        await anna.do("file_get", file=files[1]["id"], to=str(tmp_path))
        deleted = await anna.do("file_delete", file=files[0]["sha256"])
        assert [file["state"] for file in deleted] == ["deleted"] * 3
        assert FileStorage.of(anna.node).blobs.scan() == {}


async def test_a_corrupted_copy_is_never_saved(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        file = await attach(mesh.anna, "/", b"good")
        (tmp_path / "anna" / "blobs" / file["sha256"]).write_bytes(b"evil")
        with pytest.raises(Unavailable, match="no other member has a copy"):
            await mesh.anna.do("file_get", file=file["id"], to=str(tmp_path / "out"))
        assert not (tmp_path / "out").exists()


async def test_files_expire_only_when_nothing_needs_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("project", kind="project")
        await anna.do("file_keep", node=project, period="2d")
        titles = ("done", "pinned", "needed", "open", "failed", "archived")
        tasks = {title: await anna.new(title, under=project) for title in titles}
        for title in ("default", "log"):
            tasks[title] = await anna.new(title)
        await anna.new("dependant", after=[tasks["needed"]])
        for title, task in tasks.items():
            role = "log" if title == "log" else "file"
            await attach(anna, task, title.encode(), pin=title == "pinned", role=role)
        for title in ("done", "pinned", "needed", "default", "log"):
            await anna.do("done", node=tasks[title])
        await anna.do("update", node=tasks["failed"], set={"status": "failed"})
        await anna.do("archive", node=tasks["archived"])

        async def expired() -> set[str]:
            listed = {title: await anna.do("file_list", node=task) for title, task in tasks.items()}
            return {title for title, (file,) in listed.items() if file["state"] == "expired"}

        advance(monkeypatch, anna.node, 1.9)
        assert await expired() == set()
        advance(monkeypatch, anna.node, 0.2)
        assert await expired() == {"done", "archived"}
        advance(monkeypatch, anna.node, 4)
        assert await expired() == {"done", "archived", "failed"}
        advance(monkeypatch, anna.node, 24)
        assert await expired() == {"done", "archived", "failed", "log"}
        advance(monkeypatch, anna.node, 300)
        assert await expired() == {"done", "archived", "failed", "log"}
        assert not (await anna.do("file_keep", node=tasks["default"]))["is_set"]
        assert (await anna.do("file_keep", node=tasks["done"]))["is_set"]


async def test_artifacts_saves_the_files_of_a_task_and_its_dependencies(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, out = mesh.anna, tmp_path / "out"
        design = await anna.do("create", title="design")
        build = await anna.new("build", after=[design["id"]])
        await attach(anna, design["id"], b"design")
        old, _ = await attach(anna, build, b"old"), await attach(anna, build, b"new")
        renamed = await attach(anna, build, b"renamed", name="x")
        await anna.do("update", node=renamed["id"], set={"title": "../../escape"})
        await anna.do("file_delete", file=(await attach(anna, build, b"gone", name="gone"))["id"])
        await attach(anna, build, b"internal", name="1.log", role="log")
        artifacts = await anna.do("artifacts", node=build, save=str(out))
        assert [artifact["file"]["state"] for artifact in artifacts] == ["available"] * 4 + [
            "deleted"
        ]
        saved = {
            artifact["path"]: (out / artifact["path"]).read_bytes() for artifact in artifacts[:4]
        }
        assert saved == {
            f"{out}/{design['short']}/report.txt": b"design",
            f"{out}/{old['short']}-report.txt": b"old",
            f"{out}/report.txt": b"new",
            f"{out}/_._.._escape": b"renamed",
        }
        (out / "report.txt").write_bytes(b"edited")
        with pytest.raises(Conflict, match="saved 3 of 4 files"):
            await anna.do("artifacts", node=build, save=str(out))
        assert "1.log" not in await anna.titles()
        assert "1.log" not in {row["title"] for row in await anna.do("tree")}
        assert "1.log" in {row["title"] for row in await anna.do("list", kind="artefact")}


@pytest.mark.parametrize("no_files", [False, True])
async def test_a_backup_restores_files(tmp_path: Path, no_files: bool) -> None:
    async with mesh_of(tmp_path) as mesh:
        file = await attach(mesh.anna, "/", b"precious")
        backup = await mesh.anna.do("backup", file=str(tmp_path / "backup"), no_files=no_files)
        assert backup["files"] == (not no_files)
        await mesh.close("anna")
        restore_home(tmp_path / "backup", tmp_path / "restored", wall_ms())
        restored = await mesh.open("restored")
        assert (await restored.do("file_show", file=file["id"]))["local"] != no_files
        assert no_files or await read(restored, file) == b"precious"


@given(st.text(max_size=300) | st.sampled_from(["..", ".", "../x", "/etc/x", ".git", "-rf", " ."]))
def test_a_name_is_one_visible_path_component(name: str) -> None:
    safe = safe_file_name(name)
    assert Path(safe).name == safe
    assert safe[0] not in ".-"
    assert safe.isprintable()
    assert len(safe.encode()) <= NAME_BYTES_MAX


async def test_only_a_program_is_saved_as_executable(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        source, saved = tmp_path / "tool", tmp_path / "saved"
        source.write_text("#!/bin/sh\n")
        for mode, expected in ((0o644, 0), (0o4755, 0o100)):
            source.chmod(mode)
            (file,) = await mesh.anna.do("attach", node="/", files=[str(source)])
            await mesh.anna.do("file_get", file=file["id"], to=str(saved), force=True)
            assert saved.stat().st_mode & 0o7100 == expected
