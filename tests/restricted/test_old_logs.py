"""A converted mesh whose early entries lie in bundles, and in no cache."""

from contextlib import ExitStack

import pytest

from mesh.replica.state.fold import touched_by
from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]

#: Enough for the first ones to be bundled.
ENTRIES = 1_400


def compare_readings(cluster, name):
    async def compare(node):
        entry_store = node.replica.entry_store
        numbers = range(1, entry_store.table.last + 1)
        read = [set(touched_by(entry_store.data_of(entry_store.read(n)))) for n in numbers]
        entry_store.recent.clear()
        assert not all(entry_store.peek(n).signature for n in numbers), "some are in a bundle"
        assert [set(touched_by(entry_store.data_at(n))) for n in numbers] == read

    cluster._thread(name).call(compare)


def test_a_grant_and_a_revocation_read_converted_entries_again():
    with Cluster(["office", "branch"], virtual=True) as cluster, ExitStack() as stack:
        office, branch = (stack.enter_context(cluster.connect(it)) for it in cluster.names)
        first, second = (office.create(it, kind="project") for it in ("First", "Second"))
        page = office.create("Page", under=second)
        for number in range(ENTRIES):
            office.update(first, set={"description": str(number)})
        cluster.converge()
        branch.update(page, set={"title": "Spoilt"})
        cluster.invite("rent", under=first, role="worker")
        rent = stack.enter_context(cluster.connect("rent"))
        for name in ("office", "rent"):
            compare_readings(cluster, name)

        office.ask("grant", who="rent", on=second.id, role="worker")
        cluster.sleep(10)
        assert rent.show(page).title == "Spoilt"

        office.ask("revoke", who="branch", since="1h", yes=True)
        cluster.sleep(10)
        assert [it.show(page).title for it in (office, rent)] == ["Page", "Page"]
