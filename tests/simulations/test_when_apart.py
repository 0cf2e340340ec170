"""`when_apart=share` in partitions that outlast the backlog, by the agents' own ledger."""

from random import Random

import pytest

from capability.ids import CLASS_SHARED, worknode_id
from mesh.core.limits import BEAT_MS
from mesh.core.writes import Create
from mesh.engine.absences import FREED_MS, Contacts
from mesh.replica.transient import forget_write
from simulations.checkers.starts import LINK_NOTICED_S
from simulations.regional_work import BEGIN_S, WorkSharingLoad
from simulations.shared_swarm import SharedSwarm
from simulations.world import World
from tests.tiers import tiered

pytestmark = pytest.mark.full


STAR = [(0, 1), (0, 2), (0, 3)]


class Run:
    """Hosts that have begun on a backlog. The checker `paid once` fails at any other repeat."""

    def __init__(self, hosts, *, seed=1, tasks=40, agents=2, work_s=5.0, edges=None):
        self.world = World(seed, beat_ms=BEAT_MS)
        self.hosts = self.world.spawn(hosts, edges=edges)
        self.swarm = SharedSwarm(self.world)
        self.load = WorkSharingLoad(self.world, agents, {"": tasks}, work_s, swarm=self.swarm)
        self.ledger, self.tasks = self.swarm.checker.ledger, tasks
        self.load.start()
        self.wait(BEGIN_S + 2)

    def wait(self, seconds):
        self.world.run(until_s=self.world.now_s + seconds)

    def lose(self, host):
        self.world.watch.fault_injected("kill")
        host.die()

    def finishes(self, within_s=300):
        return self.world.run_until(lambda: self.load.makespan_s is not None, within_s=within_s)

    def create(self, host, count):
        swarm = self.swarm.id_on(host)
        keys = [b"%d %d %d" % (host.number, self.world.now_us, n) for n in range(count)]
        self.world.submit(host, *(Create(swarm, "task", shared_key=key) for key in keys))
        return {worknode_id(swarm, CLASS_SHARED, key) for key in keys}

    @property
    def repeated(self):
        return [starts for starts in self.ledger.values() if len(starts) > 1]


@pytest.mark.parametrize("seed", tiered(range(12), quick=1, full=3))
def test_only_tasks_at_the_cut_run_twice_although_the_backlog_runs_out(seed, record_property):
    random = Random(seed)
    run = Run(random.randint(2, 5), seed=seed, tasks=random.choice([60, 120]))
    run.wait(random.uniform(0, 10))
    numbers = random.sample(range(len(run.hosts)), len(run.hosts))
    cut = random.randint(1, len(numbers) - 1)
    run.world.partition(set(numbers[:cut]), *([set(numbers[cut:])] if seed % 3 else []))
    cut_s = run.world.now_s
    run.wait(300)
    assert max(map(max, run.ledger.values())) < cut_s + 200, "every side has run out"
    for host in run.hosts:
        host.die()
        host.start()
    run.wait(60)
    run.world.heal()
    assert run.finishes()
    assert all(min(starts) < cut_s + LINK_NOTICED_S for starts in run.repeated)
    record_property("summary", f"{len(run.repeated)} of {run.tasks} tasks were started twice")


def test_a_lost_machines_tasks_and_claims_wait_until_it_is_forgotten():
    run = Run(2)
    kept, lost = run.hosts
    run.lose(lost)
    run.wait(300)
    backlog = run.load.backlog(kept)
    assert backlog.claimed([lost.signer.public]) and not run.repeated
    assert 5 < len(list(backlog.search.ready(kept.now.wall_ms))) < 25
    run.swarm.checker.is_freed = True
    run.world.submit(kept, forget_write(kept.running.replica, lost.signer.public))
    assert run.finishes()
    assert len(run.repeated) == 2, "the two that it was running"


def test_a_share_is_freed_after_a_day_even_across_a_restart():
    run = Run(2)
    kept, lost = run.hosts
    run.lose(lost)
    run.wait(120)
    kept.die()
    kept.clock.step(FREED_MS - 400_000, run.world.now_us)
    kept.start()
    assert not run.finishes(within_s=200)
    run.swarm.checker.is_freed = True
    assert run.finishes()


def test_a_worker_that_exits_gives_its_share_back():
    run = Run(2, work_s=10.0)
    gone = run.hosts[1]
    run.swarm.publish(gone, has_worker=False)
    run.wait(1)
    gone.die()
    run.wait(300)
    assert len(run.ledger) == run.tasks


def test_a_worker_that_begins_while_apart_has_no_share():
    run = Run(2, tasks=0)
    first, late = run.hosts
    run.load.is_stopped = True
    run.swarm.publish(late, has_worker=False)
    tasks = run.create(first, 20)
    run.wait(2)
    run.world.partition()
    run.wait(10)
    run.swarm.publish(late, has_worker=True)
    run.wait(10)
    assert free_on(run, first, tasks) == tasks and not free_on(run, late, tasks)


def test_a_worker_that_is_restarted_while_apart_keeps_its_share():
    run = Run(2, tasks=0)
    run.load.is_stopped = True
    tasks = run.create(run.hosts[0], 20)
    run.wait(2)
    run.world.partition()
    for has_worker in (False, True):
        run.wait(10)
        run.swarm.publish(run.hosts[1], has_worker=has_worker)
    run.wait(10)
    first, second = (free_on(run, host, tasks) for host in run.hosts)
    assert first and second and first == tasks - second


def test_a_new_swarm_does_not_miss_the_members_that_are_heard_through_others():
    world = World(1, beat_ms=BEAT_MS)
    host = world.spawn(4, edges=STAR)[1]
    world.run(until_s=40)
    (contacts := Contacts()).observe(host.running.replica, host.running.machines.beats, host.now)
    assert [it.absent_ms for it in contacts.by_member.values()] == [None] * 3


def test_a_member_that_returns_is_absent_until_it_has_said_what_it_wrote_meanwhile():
    run = Run(3, tasks=0)
    run.load.is_stopped = True
    here, _, there = run.hosts
    key = there.signer.public
    run.world.partition({0, 1}, {2})
    run.wait(30)
    tasks = run.create(there, 3)
    run.wait(10)
    run.world.heal()
    while key not in here.running.machines.beats.links.values():
        run.wait(0.0002)
    # This node has kept another link, so nothing else holds back its claims.
    assert not any(map(here.running.replica.store.exists, tasks))
    assert key in run.swarm.absences(here).absent
    run.wait(1)
    assert key in run.swarm.absences(here).present


def free_on(run, host, tasks):
    absences = run.swarm.absences(host)
    return {task for task in tasks if not absences.reserved(run.load.backlog(host), task)}


@pytest.mark.parametrize("skew_ms", [0, 20_000, -20_000])
def test_tasks_that_are_created_while_apart_belong_to_their_side(skew_ms):
    run = Run(3, tasks=0)
    run.load.is_stopped = True
    run.hosts[0].clock.step(skew_ms, run.world.now_us)
    before = run.create(run.hosts[0], 30)
    run.wait(1)
    run.world.partition({0, 1}, {2})
    run.wait(30)
    here, there = run.create(run.hosts[0], 10), run.create(run.hosts[2], 10)
    run.wait(2)
    assert free_on(run, run.hosts[1], here) == here and free_on(run, run.hosts[2], there) == there
    assert free_on(run, run.hosts[1], before).isdisjoint(free_on(run, run.hosts[2], before))


def test_tasks_that_a_laptop_carries_across_stay_with_their_side():
    run = Run(3, tasks=0)
    run.load.is_stopped = True
    here, laptop, there = run.hosts
    run.world.partition({0}, {1, 2}, during=(run.world.now_s, run.world.now_s + 100))
    run.world.partition({0, 1}, {2}, during=(run.world.now_s + 90, run.world.now_s + 900))
    run.wait(60)
    tasks = run.create(laptop, 30)
    run.wait(140)
    assert run.load.backlog(here).row(min(tasks)) is not None
    assert free_on(run, there, tasks) and not free_on(run, there, tasks) & free_on(run, here, tasks)


@pytest.mark.parametrize("seed", tiered(range(6), quick=0, full=1))
@pytest.mark.parametrize("fault", ["star", "one way", "flapping"])
def test_other_kinds_of_cut_repeat_nothing_later(fault, seed):
    run = Run(4, seed=seed, tasks=160, edges=STAR if fault == "star" else None)
    world = run.world
    if fault == "star":
        world.partition({0, 1, 2}, {3})
    elif fault == "one way":
        world.cut([(3, other) for other in range(3)])
    for n in range(8) if fault == "flapping" else ():
        world.partition({0, 1}, {2, 3}, during=(world.now_s + 30 * n, world.now_s + 30 * n + 20))
    run.wait(250)
    world.heal()
    assert run.finishes()
    assert len(run.ledger) == run.tasks
