"""
Who reads what while members come and go.

Each case follows a public report about another program that encrypts for a changing group.
"""

import pytest

from tests.restricted.site import INTERNAL, PUBLIC, join

pytestmark = [pytest.mark.full, pytest.mark.integration]


def keys_of(site, name):
    async def held(node):
        return node.replica.entry_store.keychain.held

    return site.cluster._thread(name).call(held)


def opened_by(site, keys):
    """Return what *keys* open of the founder's whole log, whether or not that was ever sent."""

    async def read(node):
        await node.seal()
        entry_store = node.replica.entry_store
        entries = map(entry_store.read, range(1, len(entry_store.table.hlcs)))
        opened = (entry_store.keychain.open(entry, keys) for entry in entries)
        return repr([it.data() for it in opened if it is not None])

    site.sleep(15)
    return site.cluster._thread("office").call(read)


def titles(session):
    return sorted(it.title for it in session.list(kind="task"))


def rotate(site, name):
    site.cluster.invite(name, under=INTERNAL, role="worker")
    site.office.ask("revoke", who=name, yes=True)
    site.cluster.kill(name)
    site.sleep(15)


def test_a_writer_that_gave_a_revoked_member_no_key_changes_its_key_too(site):
    """element-hq/element-meta#3078"""
    site.cluster.invite("branch")
    keys = keys_of(site, "rent")
    with site.cluster.connect("branch") as branch:
        branch.create("earlier", under=PUBLIC)
        site.office.ask("revoke", who="rent", yes=True)
        site.sleep(1)
        branch.create("afterwards", under=PUBLIC)

    opened = opened_by(site, keys)
    assert "earlier" in opened
    assert "afterwards" not in opened


def test_a_member_reads_what_was_written_during_its_absence_and_two_rotations(site):
    """element-hq/element-meta#1893"""
    site.cluster.kill("rent")
    for name in ("one", "two"):
        site.office.create(name, under=PUBLIC)
        rotate(site, name)
    site.cluster.restart("rent")

    with site.cluster.connect("rent") as rent:
        site.until(lambda: titles(rent) == ["one", "two"])


def test_a_revoked_member_that_is_invited_again_reads_the_time_between(site):
    """element-hq/element-meta#2829"""
    site.office.create("before", under=PUBLIC)
    site.office.ask("revoke", who="rent", yes=True)
    site.cluster.kill("rent")
    site.office.create("between", under=PUBLIC)
    site.cluster.invite("again", under=PUBLIC, role="worker")

    with site.cluster.connect("again") as again:
        assert titles(again) == ["before", "between"]


def test_a_ticket_from_before_a_rotation_still_admits(site):
    """garden-co/classic-jazz#991"""
    ticket = site.office.invite(under=PUBLIC)
    rotate(site, "one")
    site.office.create("later", under=PUBLIC)

    with join(site.cluster, "guest", ticket) as guest:
        assert titles(guest) == ["later"]


def test_a_project_made_apart_from_a_revocation_is_closed_once_they_meet(site):
    """garden-co/classic-jazz#951"""
    site.cluster.invite("branch")
    keys = keys_of(site, "rent")
    site.cluster.partition("branch")
    site.office.ask("revoke", who="rent", yes=True)
    with site.cluster.connect("branch") as branch:
        project = branch.create("New", kind="project", under=PUBLIC)
        site.cluster.heal()
        site.sleep(15)
        branch.create("afterwards", under=project)

    assert "afterwards" not in opened_by(site, keys)
    assert titles(site.office) == ["afterwards"]


def test_the_end_of_one_grant_closes_its_subtree_and_no_other(site):
    """garden-co/classic-jazz#2232"""
    site.grant(INTERNAL, ttl="30s")
    site.office.create("earlier", under=INTERNAL)
    site.sleep(45)
    site.office.create("afterwards", under=INTERNAL)
    site.office.create("public", under=PUBLIC)
    site.sleep(5)

    opened = opened_by(site, keys_of(site, "rent"))
    assert ["earlier" in opened, "public" in opened, "afterwards" in opened] == [True, True, False]


def test_a_revocation_by_a_member_that_cannot_change_keys_changes_them(site):
    """garden-co/classic-jazz#2710"""
    site.office.ask("grant", who="rent", role="member")
    site.cluster.converge()
    with join(site.cluster, "guest", site.rent.invite(role="worker")):
        keys = keys_of(site, "guest")
    site.cluster.partition("office")
    site.rent.ask("revoke", who="guest", yes=True)
    site.cluster.heal()
    site.sleep(15)
    site.rent.create("afterwards", under=PUBLIC)

    assert "afterwards" not in opened_by(site, keys)
    assert titles(site.office) == ["afterwards"]


def test_a_newcomer_gets_the_work_of_an_author_that_is_gone(site):
    """syncthing/syncthing#7825"""
    task = site.rent.create("Drawing", under=PUBLIC)
    file = site.rent.attach(task, data=b"lines", name="file")[0]
    site.sleep(30)
    site.office.ask("revoke", who="rent", yes=True)
    site.cluster.kill("rent")
    site.cluster.invite("successor", under=PUBLIC, role="worker")

    with site.cluster.connect("successor") as successor:
        assert successor.file_read(file["id"]) == b"lines"


def test_two_restricted_members_in_a_row_relay_what_neither_reads(site):
    """syncthing/syncthing#10584"""
    site.cluster.invite("other", under=PUBLIC, role="worker")
    site.cluster.invite("branch")
    site.cluster.unlink("office", ["other", "branch"])
    site.cluster.unlink("rent", "branch")
    site.office.create("salaries", under=INTERNAL)

    with site.cluster.connect("branch") as branch, site.cluster.connect("other") as other:
        site.until(lambda: titles(branch) == ["salaries"])
        assert titles(other) == titles(site.rent) == []


def test_the_errors_of_another_project_stay_closed(site):
    """temporalio/features#66"""

    def fail(task):
        raise RuntimeError("the card 4111 was declined")

    task = site.office.create("Charge", under=INTERNAL, set={"max_retries": 0})
    site.cluster.start("office", lambda m: m.serve(fail, under="/Wiki"))
    site.until(lambda: site.office.show(task).stage == "failed")

    assert "card 4111" in opened_by(site, keys_of(site, "office"))
    assert "card 4111" not in opened_by(site, keys_of(site, "rent"))


def test_a_member_finds_tasks_by_their_encrypted_fields(site):
    """temporalio/sdk-python#1129"""
    for place in (PUBLIC, INTERNAL):
        site.office.create(f"Page of {place[6:]}", under=place, set={"labels": "urgent"})
    site.cluster.converge()

    assert [it["title"] for it in site.rent.ask("list", label="urgent")] == ["Page of Public"]
    assert [it["title"] for it in site.rent.ask("search", text="Page")] == ["Page of Public"]
