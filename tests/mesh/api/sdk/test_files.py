"""Files through the SDK."""

from pathlib import Path

import pytest

from mesh.api.embedded import open_node
from tests.mesh.node.nodes import founded


async def test_paths_are_relative_to_the_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "plot.png").write_bytes(b"pixels")
    async with open_node(founded(tmp_path / "home"), listen=(), mdns=False) as mesh:
        task = await mesh.create("Plot")
        (file,) = await mesh.attach(task, "plot.png")
        assert await mesh.file_list(task) == [file]
        assert await mesh.file_get(file["id"], "copy.png") == tmp_path / "copy.png"
        await mesh.artifacts(task, save="out")
    assert (tmp_path / "copy.png").read_bytes() == b"pixels"
    assert (tmp_path / "out" / "plot.png").read_bytes() == b"pixels"
