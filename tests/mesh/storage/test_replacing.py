"""A replaced file is whole, keeps its permissions, and is never written through a link."""

import os
import stat
from pathlib import Path

import pytest

from cli.daemon import settings
from mesh.storage.replacing import replace_file, replacing


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.parametrize("is_durable", [False, True])
def test_a_file_keeps_its_permissions_unless_others_are_given(tmp_path, is_durable):
    path = tmp_path / "file"
    (tmp_path / "plain").touch()
    replace_file(path, "één", is_durable=is_durable)
    assert mode_of(path) == mode_of(tmp_path / "plain")
    path.chmod(0o640)
    replace_file(path, "twee", is_durable=is_durable)
    assert (path.read_text(), mode_of(path)) == ("twee", 0o640)
    replace_file(path, "drie", mode=0o600, is_durable=is_durable)
    assert (path.read_text(), mode_of(path)) == ("drie", 0o600)
    assert sorted(it.name for it in tmp_path.iterdir()) == ["file", "plain"]


def test_an_interruption_leaves_the_old_file_and_no_draft(tmp_path):
    path = tmp_path / "file"
    path.write_text("old")

    def write_half():
        with replacing(path) as file:
            file.write(b"ne")
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        write_half()
    assert [(it.name, it.read_text()) for it in tmp_path.iterdir()] == [("file", "old")]


@pytest.mark.parametrize("link", ["file", "draft"])
def test_no_link_is_followed(tmp_path, link):
    secret = tmp_path / "secret"
    secret.write_text("mine")
    (tmp_path / link).symlink_to(secret)
    folder = os.open(tmp_path, os.O_RDONLY)
    try:
        with replacing(Path("file"), draft_name="draft", dir_fd=folder) as file:
            file.write(b"new")
    finally:
        os.close(folder)
    assert (secret.read_text(), (tmp_path / "file").read_text()) == ("mine", "new")
    assert not mode_of(tmp_path / "file") & 0o111


def test_a_linked_file_of_settings_stays_linked(tmp_path):
    dotfile = tmp_path / "dotfiles" / "mesh.toml"
    dotfile.parent.mkdir()
    dotfile.write_text('region = "north"\n')
    (tmp_path / settings.FILE).symlink_to(dotfile)
    settings.write(tmp_path, {"region": "north", "mdns": False})
    assert (tmp_path / settings.FILE).is_symlink()
    assert dotfile.read_text() == 'region = "north"\nmdns = false\n'
