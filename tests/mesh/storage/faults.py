"""Making a commit of SQLite fail."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from mesh.storage.sqlite import SqliteStore


@pytest.fixture
def fail_next_commit(store: SqliteStore) -> Iterator[Callable[[], None]]:
    """Fill the database: no page may be added until the commit has failed."""

    def fail() -> None:
        (pages,) = store._writer.execute("PRAGMA page_count").fetchone()
        store._writer.execute(f"PRAGMA max_page_count = {pages}")
        roll_back = SqliteStore._roll_back

        def roll_back_and_free(self: SqliteStore, *, fenced: bool) -> bool:
            is_rolled_back = roll_back(self, fenced=fenced)
            store._writer.execute("PRAGMA max_page_count = 1000000")
            return is_rolled_back

        patch.setattr(SqliteStore, "_roll_back", roll_back_and_free)

    with pytest.MonkeyPatch.context() as patch:
        yield fail
