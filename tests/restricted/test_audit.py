"""The audit, an item's history and a revocation's impact on an encrypted mesh."""

import json

import pytest

from tests.mesh.features.access.exports import verifier
from tests.restricted.canaries import canary, found_in
from tests.restricted.site import INTERNAL, PUBLIC

pytestmark = pytest.mark.full


@pytest.fixture
def export(tmp_path):
    def exported(m, what=None):
        path = tmp_path / f"{len(list(tmp_path.iterdir()))}.json"
        rows = m.ask("audit", what=what, export=str(path), limit=1_000)["entries"]
        return rows, json.loads(path.read_text())

    return exported


def values(rows):
    return {str(it["value"]) for row in rows for it in row["did"] if it["counts"]}


def disclosed(document):
    """Return the canaries in the file, and in the boxes that its keys open."""
    file = verifier.AuditFile(document)
    entries = [(file.read(it["entry"]), it) for it in document["entries"]]
    opened = [file.operations(entry, it) for entry, it in entries if entry.lane]
    return found_in([repr(opened).encode(), *(bytes.fromhex(it["entry"]) for _, it in entries)])


def test_a_full_readers_export_verifies_and_has_converted_entries_whole(site, export):
    site.rent.create("Page", under=PUBLIC)
    site.cluster.converge()

    rows, document = export(site.office)

    assert {"Internal", "Page"} <= values(rows)
    assert "share keys" in {it["did"] for row in rows for it in row["did"]}
    assert [row for row in rows if "blanked" in row or "unread" in row] == []
    assert verifier.verify(document) == []


def test_a_members_export_verifies_and_has_nothing_of_other_subtrees(site, export):
    site.office.create(canary("other"), under=INTERNAL)
    site.office.create(canary("own"), under=PUBLIC)
    site.cluster.converge()

    rows, document = export(site.rent)

    assert any("unread" in row for row in rows)
    assert (verifier.verify(document), disclosed(document)) == ([], {"own"})


def test_an_exported_key_opens_no_other_box_of_its_item(site, export):
    task = site.office.create("Page", under=PUBLIC)
    site.office.ask("update", node=task.id, title="Second")
    _, document = export(site.office, task.id)
    first, second = document["entries"]
    assert verifier.verify(document) == []

    second["keys"] = first["keys"][:1] * len(second["keys"])

    with pytest.raises(verifier.Refused, match="does not open"):
        verifier.verify(document)


def test_the_verifier_finds_an_encrypted_write_that_is_wrongly_marked_valid(site, export):
    site.rent.create("Page", under=PUBLIC)
    site.cluster.converge()
    _, document = export(site.office, "rent")
    assert verifier.verify(document) == []

    document["births"] = []

    assert any("not authorized" in it for it in verifier.verify(document))


def test_history_and_impact_read_boxes(site):
    task = site.rent.create("Page", under=PUBLIC)
    site.cluster.converge()

    for item, title in ((INTERNAL, "Internal"), (task.id, "Page")):
        assert title in json.dumps(site.office.ask("history", node=item))
    preview = site.office.ask("revoke", who="rent", since="1h", dry_run=True)
    assert task.id in json.dumps(preview)
