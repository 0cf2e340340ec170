"""A user's own `options.toml` in a home outlasts every command."""

import pytest

from cli.daemon import settings
from mesh.api.embedded import SavedSettings
from mesh.api.joining import delete_node_files
from mesh.storage.home import OPTIONS_FILE, Home

own_texts = pytest.mark.parametrize("text", ['colour = "blue"\n', 'region = "attic"\n', "not TOML"])


@own_texts
def test_without_a_link_it_is_neither_read_nor_changed(tmp_path, text):
    (tmp_path / OPTIONS_FILE).write_text(text)
    assert settings.check(tmp_path) == []
    assert settings.load(tmp_path) == SavedSettings(tmp_path, pytest.fail)() == {}
    settings.save(tmp_path, {"region": "eu"})
    settings.change(tmp_path, "region", None)
    settings.save(tmp_path, settings.after_reset(tmp_path))
    delete_node_files(Home(tmp_path))
    assert (tmp_path / OPTIONS_FILE).read_text() == text


@own_texts
def test_beside_a_link_a_reset_sets_it_aside(tmp_path, text):
    (tmp_path / "common.toml").touch()
    (tmp_path / settings.FILE).symlink_to(tmp_path / "common.toml")
    for _ in range(2):
        (tmp_path / OPTIONS_FILE).write_text(text)
        settings.save(tmp_path, settings.after_reset(tmp_path))
        assert settings.load(tmp_path) == {}
    assert [file.read_text() for file in tmp_path.glob("*.bak")] == [text, text]
