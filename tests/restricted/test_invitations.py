"""An invitation for one subtree restricts reading, and no later grant undoes that unasked."""

from contextlib import ExitStack
from functools import partial
from types import SimpleNamespace

import pytest
import trio

import mesh
from capability.bodies import READS_SCOPES
from mesh.features.cluster.handover import hand_over, has_taker
from mesh.node.clock import wall_ms
from mesh.node.pairing import PairingListener
from mesh.node.rekey import rekey_home
from mesh.node.setup import read_ticket
from mesh.storage import Home
from mesh.testing import Cluster
from tests.mesh.features.members import mesh_of
from tests.restricted.site import join, open_site

pytestmark = pytest.mark.full

PUBLIC, INTERNAL = "/test/Wiki/Public", "/test/Wiki/Internal"


@pytest.fixture
def plain():
    """Yield a plain mesh with two projects, and a session on each of its two members."""
    with Cluster(["office", "branch"], virtual=True) as cluster, ExitStack() as stack:
        office, branch = (stack.enter_context(cluster.connect(it)) for it in cluster.names)
        wiki = office.create("Wiki", kind="project")
        for title in ("Public", "Internal"):
            office.create(title, kind="swarm", under=wiki)
        cluster.converge()
        yield cluster, office, branch


def reads(m, name):
    return next(it["reads"] for it in m.ask("peers") if it["name"] == name)


def sees(m, item):
    try:
        m.show(item)
    except mesh.NotFound:
        return False
    return True


def test_the_first_invitation_converts_and_says_what_the_member_sees(plain):
    cluster, office, branch = plain

    first, second = (office.ask("invite", under=PUBLIC) for _ in range(2))

    assert (first["reads"], first["ancestors"]) == ([PUBLIC], ["/test", "/test/Wiki"])
    assert (first["converted"], second["converted"]) == (True, False)
    with join(cluster, "rent", first["ticket"]) as rent:
        assert (sees(rent, PUBLIC), sees(rent, "/Wiki"), sees(rent, INTERNAL)) == (
            True,
            True,
            False,
        )
        assert (rent.ask("status")["reads"], reads(rent, "office")) == ([PUBLIC], ["/"])
    assert (reads(branch, "rent"), reads(office, "branch")) == ([PUBLIC], ["/"])


@pytest.mark.parametrize("options", [{"under": PUBLIC, "reads_all": True}, {"under": "/"}, {}])
def test_an_invitation_that_restricts_nothing_converts_nothing(plain, options):
    cluster, office, branch = plain

    invited = branch.ask("invite", **options)

    assert (invited["reads"], invited["ancestors"], invited["converted"]) == (["/"], [], False)
    with join(cluster, "rent", invited["ticket"]) as rent:
        office.ask("grant", who="rent", on=INTERNAL)
        assert not office.ask("steal", allow=INTERNAL)["non_readers"]
        assert sees(rent, INTERNAL)
    assert office.ask("status")["pruning"] is None


def test_only_the_keeper_makes_the_first(plain):
    cluster, office, branch = plain

    with pytest.raises(mesh.Precondition) as refused:
        branch.invite(under=PUBLIC)
    assert "office" in refused.value.hint and "--reads-all" in refused.value.hint

    office.invite(under=INTERNAL)
    cluster.converge()
    with join(cluster, "rent", branch.invite(under=PUBLIC)) as rent:
        assert (sees(rent, PUBLIC), sees(rent, INTERNAL)) == (True, False)


def test_a_refused_invitation_converts_nothing(plain):
    _, office, _ = plain
    deep = "/"
    for level in range(65):
        deep = office.create(f"Level {level}", kind="project", under=deep)

    with pytest.raises(mesh.Precondition, match="65 levels"):
        office.invite(under=deep)
    for options in ({"role": "nobody"}, {"ttl": "0s"}, {"reusable": True, "uses": 2}):
        with pytest.raises(mesh.MeshError):
            office.ask("invite", under=PUBLIC, **options)

    assert office.ask("status")["pruning"] is None


def test_a_grant_opens_only_its_subtree(site):
    other = site.office.create("Other", kind="project")

    site.grant(INTERNAL)

    assert (sees(site.rent, INTERNAL), sees(site.rent, other)) == (True, False)
    assert sorted(reads(site.office, "rent")) == [INTERNAL, PUBLIC]


def test_a_role_without_an_item_is_for_the_members_own_subtree(site):
    granted = site.office.ask("grant", who="rent", role="validator")
    site.cluster.converge()

    assert (granted["worknode"]["title"], sees(site.rent, INTERNAL)) == ("Public", False)


def test_a_grant_during_an_hour_of_full_access_does_not_prolong_it(site):
    site.grant("/", ttl="1h")
    assert (reads(site.office, "rent"), sees(site.rent, INTERNAL)) == (["/"], True)

    site.grant(INTERNAL)
    site.leap("2h")

    assert sorted(reads(site.office, "rent")) == [INTERNAL, PUBLIC]


def test_a_restricted_member_invites_only_restricted_ones(site):
    site.office.ask("grant", who="rent", role="member")
    site.cluster.converge()

    with pytest.raises(mesh.Denied):
        site.rent.invite(reads_all=True)
    with join(site.cluster, "guest", site.rent.invite(role="worker")) as guest:
        assert (sees(guest, PUBLIC), sees(guest, INTERNAL)) == (True, False)


def test_a_grant_from_a_restricted_member_narrows_no_full_reader(site):
    site.office.ask("grant", who="rent", role="member")
    site.cluster.invite("branch", role="observer")

    site.rent.ask("grant", who="branch", on=PUBLIC, role="worker")
    site.cluster.converge()

    assert reads(site.office, "branch") == ["/"]


def test_stealing_opens_nothing_and_names_who_cannot_help(site):
    task = site.office.create("Job", under=INTERNAL, set={"region": "eu"})
    site.office.update(INTERNAL, set={"region": "eu"})

    opened = site.office.ask("steal", allow=INTERNAL)
    site.cluster.start("rent", lambda m: m.serve(lambda _: "done", under="/"))
    site.sleep(60)

    assert [it["name"] for it in opened["non_readers"]] == ["rent"]
    assert (reads(site.office, "rent"), site.office.show(task)["stage"]) == ([PUBLIC], "ready")

    other = site.office.create("Other", kind="project")
    site.office.ask("grant", who="rent", on=INTERNAL, role="observer")
    site.until(lambda: site.office.show(task)["stage"] == "done")
    assert not sees(site.rent, other)


def test_tokens_and_restricted_agents_work_and_open_nothing():
    with open_site("member") as site:
        site.rent.ask("token_create", name="reader", may=["read"], under=PUBLIC)
        site.rent.ask("token_create", name="writer", under=PUBLIC)
        site.rent.ask("restrict", name="bob", role="worker")
        with site.cluster.connect("rent", session="bob") as bob:
            task = bob.create("Page", under=PUBLIC)
        site.cluster.converge()

        assert (sees(site.office, task), reads(site.office, "rent")) == (True, [PUBLIC])


def test_a_voter_that_has_lost_a_subtree_gets_none_of_its_values(site):
    site.grant(INTERNAL)
    task = site.office.create("Salary", under=INTERNAL)
    site.office.ask("voters_add", who="office", others=["rent"], under=INTERNAL)
    site.office.ask("levels_set", field="priority", level="consensus", under=INTERNAL)
    site.office.ask("revoke", who="rent", on=INTERNAL, yes=True)

    with pytest.raises(mesh.Precondition, match="the voter rent"):
        site.office.ask("update", node=task.id, priority="high")


def test_a_new_key_needs_a_restricted_ticket(site):
    site.cluster.kill("rent")
    home = Home(site.cluster.home("rent"))

    with pytest.raises(mesh.Precondition, match="whole mesh"):
        rekey_home(home, site.office.invite(), wall_ms())
    rekey_home(home, site.office.invite(under=PUBLIC), wall_ms())
    site.cluster.restart("rent")
    site.cluster.converge()

    with site.cluster.connect("rent") as rent:
        assert (sees(rent, PUBLIC), sees(rent, INTERNAL)) == (True, False)


async def test_an_approval_restricts_like_a_ticket(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as members:
        anna, ben = members.anna, await members.join("ben")
        project = await anna.new("Client", kind="project")
        await members.agree(anna, ben)
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        tickets = []

        async def confirm(*_):
            return True

        async def ask():
            tickets.append(await PairingListener(confirm).ticket(listeners))

        request = SimpleNamespace(name="carl", address=listeners[0].socket.getsockname())
        monkeypatch.setattr(type(anna.node), "requests", (request,))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            with pytest.raises(mesh.Precondition, match="keeper"):
                await ben.do("approve", under=project)
            code = (await anna.do("approve", under=project))["code"]
            admitted = await anna.do("approve", under=project, code=code)

        assert (admitted["reads"], admitted["converted"]) == (["/acme/Client"], True)
        assert READS_SCOPES in read_ticket(tickets[0])[1].grant.caveats


def test_a_program_does_not_wait_for_a_copy_that_no_member_may_take(site):
    task = site.office.create("Salary", under=INTERNAL)
    site.office.attach(task, data=b"secret", name="file")
    site.cluster.converge()
    office = site.cluster._thread("office")

    assert office.call(partial(hand_over, timeout_s=10, stays=True))["done"]
    left = office.call(partial(hand_over, timeout_s=10))
    assert (left["files"], office.call(partial(has_taker, left=left))) == (["file"], False)
