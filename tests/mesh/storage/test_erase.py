"""Leaving deletes every key and database that the node itself has set aside."""

from mesh.node import swap
from mesh.storage import Home
from mesh.storage.erase import delete_remains


def test_old_keys_and_databases_are_deleted_and_the_users_files_stay(tmp_path):
    home = Home.create(tmp_path / "home")
    for name in ("mesh.db", "mesh.db-wal", "mesh.db.mine"):
        (home.path / name).write_text("data")
    before = set(home.path.iterdir())
    swap.preserve_key(home)
    for label in ("old", "damaged"):
        swap.preserve_database(home, label=label)
    swap.install_replacement(home)
    for unfinished in (swap.new_key(home), swap.new_database(home)):
        unfinished.write_text("data")
    stubborn = home.path / "mesh.db.old-folder"
    stubborn.mkdir()
    assert delete_remains(home.path) == [stubborn]
    assert set(home.path.iterdir()) == before - {home.path / "mesh.db-wal"} | {stubborn}
