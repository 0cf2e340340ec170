"""`mesh.join`, and what a program with its own node meets at a start and under blocking calls."""

import asyncio
import time
from functools import partial

import anyio
import pytest
import trio

import mesh
from mesh.core.errors import Conflict, Denied, Precondition, Unavailable, UsageError
from mesh.core.sessions import Process
from mesh.node import clock, first_sync
from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh, mesh_in
from mesh.testing import Cluster
from tests.mesh.features.members import LOOPBACK, mesh_of

pytestmark = pytest.mark.integration


@pytest.fixture
def cluster():
    with Cluster(["hub"]) as running:
        yield running


@pytest.fixture
def hub(cluster):
    with cluster.connect("hub") as session:
        yield session


@pytest.fixture
def join(tmp_path, monkeypatch):
    # On a busy machine, even a peer on loopback can be slow.
    monkeypatch.setattr(first_sync, "CONTACT_S_MAX", 60)
    return partial(mesh.join, home=tmp_path / "agent", listen=LOOPBACK, mdns=False)


def invite(hub, **options):
    return hub.ask("invite", **options)["ticket"]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_an_agent_joins_works_and_hands_over_despite_its_error(hub, join, backend):
    done, left = hub.create("first", priority=0), hub.create("second")

    async def agent(ticket):
        async with join(ticket) as session:
            async with await anext(session.work()) as task:
                task.result = "fine"
            await session.claim(left)
            raise KeyError

    with pytest.raises(KeyError):
        anyio.run(agent, invite(hub, reusable=backend == "trio"), backend=backend)
    assert [hub.show(task).status for task in (done, left)] == ["completed", "pending"]


@pytest.mark.full
def test_an_ephemeral_agents_file_outlasts_it(hub, join, tmp_path):
    task, ticket = hub.create("job"), invite(hub, reusable=True, ephemeral=True)
    (tmp_path / "made").write_text("content" * 9_999)
    with join(f"\ufeff{ticket}\r\n") as session:
        session.ask("attach", node=task.id, files=[str(tmp_path / "made")])
    [file] = hub.ask("file_list", node=task.id)
    hub.ask("file_get", file=file["id"], to=str(tmp_path / "copy"))
    assert (tmp_path / "copy").read_text() == "content" * 9_999


@pytest.mark.full
def test_a_member_syncs_on_entry_and_starts_offline(cluster, hub, join, caplog):
    with join(invite(hub)) as session:
        task = session.create("job")
    hub.ask("cancel", node=task.id)
    with join(invite(hub)) as session:
        assert session.show(task).status == "cancelled"
    assert not caplog.records
    cluster.kill("hub")
    with join(timeout_s=0.5) as session:
        assert session.claim(session.create("offline")).attempt == 1
    assert [record.levelname for record in caplog.records] == ["WARNING"]


@pytest.mark.full
def test_a_blocking_call_keeps_its_claim(hub, join):
    task = hub.create("job")

    async def agent(ticket):
        async with join(ticket, beat_s=2) as session, await anext(session.work()):
            time.sleep(10)  # noqa: ASYNC251 - the lease is 6 s
            assert hub.ready() == []

    asyncio.run(agent(invite(hub)))
    assert hub.show(task).status == "completed"


@pytest.mark.full
def test_a_refusal_leaves_no_home(hub, join, tmp_path):
    ticket, other = invite(hub), tmp_path / "other"
    with join(ticket, name="agent"), pytest.raises(Conflict), join():
        pass
    for text, error in ((None, Precondition), (ticket[:-9], UsageError), (ticket, Denied)):
        with pytest.raises(error), join(text, home=other):
            pass
        assert not other.exists()
    with join(f"{ticket}\n{invite(hub)}", home=other) as session:
        assert session.ask("status")["member"]
    for mistake in ({"ticket": other}, {"peers": ["host:7340"]}):
        with pytest.raises(UsageError):
            join(**mistake)


def test_a_first_join_needs_a_member_and_can_be_cancelled_and_repeated(hub, join, tmp_path):
    ticket = invite(hub, no_address=True)

    async def impatient():
        async with asyncio.timeout(0.3), join(ticket, timeout_s=600):
            pass

    with pytest.raises(TimeoutError):
        asyncio.run(impatient())
    assert mesh_in(tmp_path / "agent")
    with pytest.raises(Unavailable), join(ticket, timeout_s=0.2):
        pass
    host, port = hub.ask("status")["listen"][0].split(":")
    with join(ticket, peers=[(host, int(port))]) as session:
        task = session.create("job")
    assert hub.show(task).title == "job"


def test_a_repeated_join_with_a_later_ticket_still_waits_for_a_member(hub, join):
    ticket = hub.ask("invite", no_address=True, uses=2)["tickets"][1]
    for _ in range(2):
        with pytest.raises(Unavailable), join(ticket, timeout_s=0.2):
            pass


@pytest.mark.parametrize("operation", ["ready", "worker_claim", "claim"])
async def test_the_first_claim_after_a_start_knows_what_peers_know(tmp_path, join, operation):
    async with mesh_of(tmp_path) as members:
        task = await members.anna.new("Mail all customers")
        await members.join("ben")
        await members.close("ben")
        await members.anna.do("cancel", node=task)
        ben = await members.open("ben")
        if operation == "claim":
            with pytest.raises(Precondition):
                await ben.do("claim", "agent", node=task)
        else:
            await ben.do(operation, "agent", **({"claim": True} if operation == "ready" else {}))
        assert (await ben.do("show", node=task))["attempts"] == []


async def test_a_silent_peer_delays_only_the_first_claim(tmp_path, monkeypatch):
    monkeypatch.setattr(first_sync, "CONTACT_S_MAX", 0.2)
    async with mesh_of(tmp_path) as members:
        task = await members.anna.new("job")
        await members.join("ben")
        for name in ("ben", "anna"):
            await members.close(name)
    [silent] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    options = {"listen": (), "mdns": False, "peers": [silent.socket.getsockname()]}
    async with silent, mesh.open_node(tmp_path / "ben", **options) as node:
        assert first_sync.is_catching_up(node)
        assert (await node.claim(task)).id == task
        assert not first_sync.is_catching_up(node)


async def test_each_start_after_a_kill_releases_the_dead_claim(tmp_path):
    init_mesh(tmp_path / "a", "acme", wall_ms())
    for start in range(10):
        async with mesh.open_node(tmp_path / "a", listen=(), mdns=False) as node:
            if not start:
                task = await node.create("job")
            # No process has such an id.
            dead = Process(5_000_000 + start, "1").text()
            claimed = await node.ask("ready", claim=True, session=f"@agent:{dead}", process=dead)
            assert claimed["id"] == task.id


@pytest.mark.full
async def test_a_program_that_blocks_its_node_is_warned(tmp_path, caplog):
    init_mesh(tmp_path / "a", "acme", wall_ms())
    async with mesh.open_node(tmp_path / "a", listen=(), mdns=False, beat_s=1):
        time.sleep(2.5)  # noqa: ASYNC251
    assert [record.levelname for record in caplog.records] == ["WARNING"]


def test_init_founds_a_mesh_once_and_others_join_it(join, tmp_path, monkeypatch):
    # The founder stops last, and would wait for a peer.
    monkeypatch.setattr("mesh.api.own_node.CONTACT_S_MAX", 0.1)
    init = partial(mesh.init, home=tmp_path / "hub", listen=LOOPBACK, mdns=False)
    with (first := init()) as hub:
        task = hub.create("job")
    with (second := init()) as hub, join(hub.invite(reusable=True)) as agent:
        assert agent.show(task).title == "job"
    assert first.recovery_code
    assert second.recovery_code is None
    assert (tmp_path / "hub" / ".gitignore").read_text() == "*\n"


def test_init_saves_the_recovery_code_and_says_so_once(tmp_path, capsys):
    # A folder that exists gets no `.gitignore` of its own.
    init = partial(mesh.init, home=tmp_path, listen=(), mdns=False)
    file = tmp_path / "recovery" / "code"
    with (founding := init()):
        assert file.read_text().strip() == founding.recovery_code
    assert file.stat().st_mode & 0o777 == 0o600
    assert (file.parent / ".gitignore").read_text() == "*\n"
    file.unlink()
    with init():
        assert not file.exists()
    said = capsys.readouterr().err
    assert said.count(str(file)) == 1 and founding.recovery_code not in said


def test_a_blocking_stream_has_the_events_from_the_start_of_its_block(hub):
    with hub.events(types=["task.completed"]) as events:
        hub.done(hub.create("first"))
        assert next(events).title == "first"


@pytest.mark.full
def test_an_expired_member_is_told_so(hub, join, tmp_path, monkeypatch, caplog):
    with join(hub.invite(reusable=True, ephemeral=True)):
        pass
    monkeypatch.setattr(clock, "_offset_ms", 25 * 3_600_000)
    fresh = hub.invite(reusable=True, ephemeral=True)
    with pytest.raises(Denied), join(fresh, timeout_s=1):
        pass
    with join(timeout_s=1) as session:
        assert [record.levelname for record in caplog.records] == ["WARNING"]
        assert session.ready() == []
    with join(fresh, home=tmp_path / "new") as session:
        assert session.done(session.create("job")).status == "completed"
