"""Only `mesh config set` writes through a `config.toml` that is a link."""

import pytest

from cli.daemon import settings
from mesh.api.embedded import SavedSettings
from mesh.storage.home import OPTIONS_FILE
from tests.cli.machine import Machine

COMMON = '# ours\nmdns = false\nlisten = ["127.0.0.1:0"]\n'


@pytest.fixture
def common(tmp_path):
    file = tmp_path / "common.toml"
    file.write_text(COMMON)
    return file


def link(home, common):
    home.mkdir(exist_ok=True)
    (home / settings.FILE).unlink(missing_ok=True)
    (home / settings.FILE).symlink_to(common)
    return home


@pytest.fixture
def home(tmp_path, common):
    return link(tmp_path / "first", common)


def save(home, **options):
    settings.save(home, settings.load(home) | options)


def test_saved_options_reach_no_other_home(tmp_path, home, common):
    other = link(tmp_path / "second", common)
    save(home, region="eu", listen=[["127.0.0.1", 7401]], advertise=[])
    own = {"region": "eu", "listen": (("127.0.0.1", 7401),), "advertise": ()}
    assert settings.load(home) == settings.load(other) | own
    assert settings.is_saved(home, settings.load(home))
    assert (common.read_text(), settings.is_linked(home)) == (COMMON, True)
    assert (home / OPTIONS_FILE).stat().st_mode & 0o777 == 0o600


def test_a_home_follows_the_linked_file_in_all_but_its_own_options(home, common):
    save(home, region="eu")
    common.write_text('mdns = true\nregion = "us"\n')
    assert settings.load(home) == {"mdns": True, "region": "eu"}


def test_a_change_writes_only_its_setting_through_the_link(home, common):
    save(home, region="eu", beat_s=3)
    settings.change(home, "region", "us")
    assert common.read_text() == f'{COMMON}region = "us"\n'
    assert (settings.load(home)["region"], settings.load(home)["beat_s"]) == ("us", 3)


def test_removing_a_saved_option_needs_no_write_to_the_linked_file(home, common):
    before = common.stat().st_ino
    save(home, region="eu")
    settings.change(home, "region", None)
    assert "region" not in settings.load(home)
    assert common.stat().st_ino == before


def test_options_are_saved_while_the_link_has_no_target(home, common):
    common.unlink()
    save(home, region="eu")
    assert (settings.load(home), common.exists()) == ({"region": "eu"}, False)


def test_options_move_into_a_file_that_has_replaced_the_link(home):
    save(home, region="eu")
    (home / settings.FILE).unlink()
    (home / settings.FILE).write_text(COMMON)
    save(home, beat_s=3)
    assert 'region = "eu"' in (home / settings.FILE).read_text()
    assert not (home / OPTIONS_FILE).exists()


def test_an_embedded_node_gets_the_saved_relays(home, common):
    common.write_text("access_log = true\n")
    save(home, relays=["ssh://ann@example.org"])
    assert SavedSettings(home)() == {"access_log": True, "relays": ("ssh://ann@example.org",)}


@pytest.mark.parametrize("text", ["region = [", 'beat_s = "soon"'])
def test_invalid_options_are_named_and_a_reset_clears_them(home, text):
    (home / OPTIONS_FILE).write_text(text)
    (problem,) = settings.check(home)
    assert OPTIONS_FILE in problem.message and "--reset" in problem.hint
    settings.save(home, settings.after_reset(home))
    assert settings.check(home) == []


def test_a_reset_is_not_advised_for_an_invalid_linked_file(home, common):
    common.write_text("listen = [")
    (problem,) = settings.check(home)
    assert "link" in problem.hint


def test_options_of_a_start_last_until_a_reset_and_are_backed_up(founded, common, tmp_path):
    link(founded.home, common)
    founded.ok("up", "--region", "eu", "--advertise", "a.example:1")
    founded.ok("down")
    founded.ok("up")
    assert founded.ok("status")["advertised"] == ["a.example:1"]
    founded.ok("backup", str(tmp_path / "node.backup"))
    founded.ok("down")
    restored = Machine(tmp_path / "restored")
    restored.ok("restore", str(tmp_path / "node.backup"))
    assert restored.ok("config", "get", "region")["value"] == "eu"

    assert "which sets mdns, listen" in founded.run("up", "--reset").stderr
    assert founded.ok("status")["mdns"] == "off"
    assert founded.ok("config", "get", "region")["from"] == "default"
    assert (common.read_text(), settings.is_linked(founded.home)) == (COMMON, True)
