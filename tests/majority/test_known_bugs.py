"""Public bug reports of systems with a quorum, each tried on a swarm with hosts."""

import shutil
import threading
import time
from collections import Counter

import pytest

import mesh
from mesh.core.errors import StorageError
from mesh.storage.sqlite import SqliteStore
from tests.majority.service import SWARM, jobs, service
from tests.mesh.features.members import mesh_of, until
from tests.virtual_commands import run_command

pytestmark = pytest.mark.full


def steps(app, count, seconds=1):
    """Return a handler with *count* steps."""

    def handler(task, node):
        for what in jobs(task.title, count):
            app.step(task, node, what, seconds)

    return handler


def repeated(app):
    return [what for what, count in Counter(app.began()).items() if count > 1]


@pytest.mark.parametrize(
    ("nodes", "one", "other"),
    [("abc", "a", "c"), pytest.param("abcdefg", "abc", "de", marks=pytest.mark.slow)],
)
def test_a_partial_partition_stops_no_host_and_repeats_nothing(nodes, one, other):
    """rabbitmq-server 1161 and 1667: nodes that a third still linked have paused."""
    with service(nodes) as app:
        app.serve(nodes, steps(app, 3, 14), jobs=1)
        app.add("a", *nodes)
        app.until(lambda: len(app.calls) == len(nodes), 10)
        app.cluster.link(list(one), list(other), silent=True)
        app.until(lambda: len(app.calls) == 3 * len(nodes), 40)
        assert not repeated(app)


def test_short_cuts_in_a_row_leave_no_lasting_split():
    """rabbitmq-server 8110 and 17319: a short interruption left a minority running."""
    with service() as app:
        app.serve("abc", steps(app, 12), jobs=1)
        app.add("a", *"xyz")
        for side, seconds in zip("abcabc", (0.3, 1, 2, 0.1, 3, 0.5), strict=True):
            app.sleep(1.5)
            app.cluster.partition(side)
            app.sleep(seconds)
            app.cluster.heal()
        app.until(lambda: len(set(app.began())) == 36, 30)
        assert not repeated(app)


def test_a_rolling_restart_stalls_nothing():
    """nats-server 2737: no quorum after a deployment."""
    with service() as app:
        app.serve("abc", steps(app, 1), jobs=1)
        for node in "abc":
            app.cluster.stop(node)
            app.cluster.kill(node)
            app.add(app.other(node), f"without {node}")
            app.until(lambda node=node: f"without {node} 0" in app.began(), 3)
            app.cluster.restart(node)
            app.sleep(7)
        assert not repeated(app)


def test_any_two_hosts_go_on_after_all_were_off_even_if_one_lacks_the_last_steps():
    """consul 526 and 11986: no leader after a power cut, with two of three servers back."""
    with service() as app:
        app.serve("a", steps(app, 4))
        app.cluster.kill("c")
        app.add("a", "job")
        app.until(lambda: len(app.calls) == 3, 10)
        for node in "ab":
            app.cluster.kill(node)
        app.cluster.restart("c")
        app.serve("c", steps(app, 4))
        app.sleep(25)
        assert not app.began(on="c")
        app.cluster.restart("b")
        app.until(lambda: "job 3" in app.began(), 35)
        assert repeated(app) == ["job 2"]


def test_a_host_that_is_restored_from_an_old_backup_repeats_nothing(tmp_path):
    """nats-server 2792 and patroni 2676: a node with old data has led."""
    with service() as app:
        app.add("a", *"xy")
        app.cluster.converge()
        app.on("c").ask("backup", file=str(tmp_path / "backup"))
        app.serve("c", steps(app, 2))
        app.until(lambda: len(app.calls) == 4, 10)
        app.sleep(2)
        app.cluster.kill("c")
        shutil.rmtree(app.cluster.home("c"))
        assert run_command(app.cluster.home("c"), "restore", tmp_path / "backup")[0] == 0
        app.cluster.partition("c")
        app.cluster.restart("c")
        app.sleep(10)
        app.cluster.heal()
        app.sleep(10)
        app.cluster.kill("a")
        app.add("b", "z")
        app.until(lambda: "z 1" in app.began(), 30)
        assert not repeated(app)


def test_a_host_that_wakes_from_a_pause_begins_no_further_step():
    """patroni 2787: a leader that had stood still went on after the failover."""
    with service() as app:
        app.serve("abc", steps(app, 3, 2))
        app.add("a", "job")
        paused = app.first_call().node

        async def stand_still(_):
            time.sleep(28)  # noqa: ASYNC251 - it must block the node

        pause = threading.Thread(target=app.cluster._thread(paused).call, args=[stand_still])
        pause.start()
        app.sleep(27)
        pause.join()
        app.sleep(15)
        assert app.began(on=paused) == ["job 0"]
        assert app.began() == ["job 0", *jobs("job", 3)]


@pytest.mark.parametrize("by", ["1h", "-1h"])
def test_a_jump_of_a_hosts_clock_causes_no_takeover(by):
    """redis 13185: Sentinel distrusts its timers after such a jump, and fails over no more."""
    with service() as app:
        app.serve("a", steps(app, 3, 10))
        app.add("a", "job")
        app.first_call()
        app.serve("b", steps(app, 3, 10))
        app.cluster.skew("b", by)
        app.until(lambda: "job 2" in app.began(), 25)
        assert not app.began(on="b")


def test_one_slow_host_does_not_slow_the_steps():
    """etcd 14501: writes waited for the slowest follower."""
    with service() as app:
        app.cluster.link("c", ["a", "b"], delay="1s")
        app.serve("a", steps(app, 10, 0))
        app.add("a", "job")
        app.until(lambda: len(app.calls) == 10, 20)
        assert app.calls[-1].began_s - app.calls[0].began_s < 1


def test_a_host_that_has_lost_its_power_is_missed_within_seconds():
    """etcd 2340 and 2983: such a member was called healthy for minutes."""
    with service(beat_s=15) as app:
        app.cut("c")
        app.sleep(6)
        (majority,) = app.on("a").ask("status")["majorities"]
        assert [host["is_linked"] for host in majority["hosts"]] == [True, True, False]


def test_a_host_with_a_full_disk_confirms_nothing_and_work_resumes_by_itself(monkeypatch, caplog):
    """nats-server 4363: a cluster stayed stalled after its disk had recovered."""
    commit = SqliteStore.commit
    full = []

    def commit_unless_full(store, records):
        if store.path.parent in full:
            raise StorageError("the disk is full")
        commit(store, records)

    monkeypatch.setattr(SqliteStore, "commit", commit_unless_full)
    with service() as app:
        app.serve("a", steps(app, 3))
        app.cluster.kill("c")
        (task,) = app.add("a", "job")
        app.first_call()
        full.append(app.cluster.home("b"))
        app.sleep(45)
        assert app.began() == ["job 0"]
        assert "hosts" in caplog.text
        full.clear()
        app.on("a").result(task, 30)
        assert app.began() == jobs("job", 3)


def test_the_list_cannot_grow_on_a_side_that_has_just_been_cut_off():
    """redis 6459: with two new Sentinels, each side could count a majority."""
    with service("abcde", "abc") as app:
        app.cut("ade")
        with pytest.raises(mesh.Precondition, match="too few of the present hosts"):
            app.on("a").set_majority(SWARM, list("abcde"))
        app.cluster.heal()
        app.sleep(8)
        app.on("a").set_majority(SWARM, list("abcde"))


async def test_a_new_machine_with_a_dead_hosts_name_replaces_it_once_that_is_forgotten(tmp_path):
    """consul 1271 and 1455: dead servers stayed in the quorum beside their replacements."""

    async def restated():
        """A program states its list at each start."""
        await anna.do("update", node=swarm, majority_of="anna,ben,carl")
        return (await anna.do("show", node=swarm))["majority"]["hosts"][2]

    async with mesh_of(tmp_path) as members:
        anna = members.anna
        swarm = await anna.new("App", kind="swarm")
        await members.join("ben")
        old = (await members.join("carl")).node.node_key
        await until(lambda: len(anna.node.hellos()) == 2)
        assert (await restated())["is_linked"]
        await members.close("carl")
        await until(lambda: old not in anna.node.hellos())
        shutil.rmtree(tmp_path / "carl")
        new = (await members.join("carl")).node.node_key
        assert old.hex().startswith((await restated())["node_id"])
        await anna.do("forget", peer=old.hex()[:8], everywhere=True)
        assert new.hex().startswith((await restated())["node_id"])


async def test_hosts_that_have_left_or_were_revoked_can_be_taken_off_the_list(tmp_path):
    """consul 2080 and 2213: no leader once the other servers had left."""
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        swarm = await anna.new("App", kind="swarm")
        ben = await members.join("ben")
        await members.join("carl")
        await anna.do("update", node=swarm, majority_of="anna,ben,carl")
        await ben.do("leave")
        await members.agree(anna, ben)
        await anna.do("revoke", who="carl")
        for name in ("ben", "carl"):
            await members.close(name)
        await until(lambda: not anna.node.hellos())
        for name in ("ben", "carl"):
            await anna.do("forget", peer=name)
        await anna.do("update", node=swarm, majority_of="anna,ben,carl")
        for host in (await anna.do("show", node=swarm))["majority"]["hosts"][1:]:
            await anna.do("forget", peer=host["node_id"][:8], everywhere=True)
        await anna.do("update", node=swarm, majority_of="anna")
        assert (await anna.do("show", node=swarm))["majority"]["has_majority"]
