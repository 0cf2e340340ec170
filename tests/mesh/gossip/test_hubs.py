"""Links settle and dials become rare where only some nodes can be dialled."""

from __future__ import annotations

from collections import Counter

import pytest
from attrs import define, field

from mesh.core.effects import Connect
from mesh.core.inputs import Found, LinkClosed
from mesh.core.limits import ALL_PAIRS_MAX, BEAT_MS, REDIAL_MS_MAX
from mesh.gossip.undialable import UNDIALABLE_MS_MAX
from simulations.spread import links_of
from simulations.watch import Watcher
from simulations.world import World

#: A redial after the longest backoff, behind a dial that times out.
REDIAL_S = 1.25 * REDIAL_MS_MAX / 1000 + 3.5


@define(eq=False)
class Star(Watcher):
    """The first hosts are hubs, and the others cannot be dialled."""

    world: World
    #: By the name of the dialled host.
    dials: Counter[str] = field(factory=Counter)
    closed: int = 0

    @classmethod
    def of(cls, hosts, *, hubs=1, settle_s=120):
        star = cls(World(1, beat_ms=BEAT_MS))
        star.world.network.conditions.private = frozenset(range(hubs, hosts))
        star.world.spawn(hosts, edges=[(n, 0) for n in range(1, hosts)], is_open=True)
        star.run(settle_s)
        star.world.watch.add(star)
        return star

    def run(self, seconds):
        self.world.run(until_s=self.world.now_s + seconds)

    def stepped(self, _host, inputs, effects):
        self.closed += sum(isinstance(item, LinkClosed) for item in inputs)
        self.dials.update(effect.address[0] for effect in effects if isinstance(effect, Connect))

    def link_counts(self):
        return [len(links_of(host)) for host in self.world.hosts]


@pytest.mark.full
def test_two_hubs_keep_all_workers_and_one_that_returns_is_soon_dialled():
    workers = ALL_PAIRS_MAX + 3
    star = Star.of(2 + workers, hubs=2)
    star.run(UNDIALABLE_MS_MAX / 1000)
    assert star.link_counts()[2:] == [2] * workers
    assert star.closed == 0
    assert star.dials.total() <= workers
    star.world.partition({0, 1}, set(range(2, 2 + workers)))
    star.run(40)
    star.world.heal()
    star.run(REDIAL_S)
    assert star.link_counts()[2:] == [2] * workers


def test_a_worker_dials_another_rarely():
    star = Star.of(3)
    star.run(3 * UNDIALABLE_MS_MAX / 1000)
    assert 1 <= star.dials["n2"] <= 3


def test_a_worker_that_is_no_longer_heard_is_dialled_as_usual():
    star = Star.of(3)
    star.world.hosts[0].die(is_power_loss=True)
    star.world.network.conditions.private = frozenset()
    star.run(5 + REDIAL_S)
    assert len(links_of(star.world.hosts[1])) == 1


def test_a_new_address_is_dialled_at_once():
    star = Star.of(3)
    _, first, second = star.world.hosts
    first.put(Found(("elsewhere", 1), "mdns", second.signer.public))
    star.run(4)
    assert star.dials["elsewhere"] >= 1


def test_one_successful_dial_brings_back_all_links():
    star = Star.of(6)
    star.world.network.conditions.private = frozenset()
    star.run(UNDIALABLE_MS_MAX / 1000 + REDIAL_S)
    assert star.link_counts() == [5] * 6


def test_an_address_from_a_ticket_is_dialled_rarely_once_its_member_is_linked():
    star = Star(World(1, beat_ms=BEAT_MS))
    star.world.watch.add(star)
    star.world.network.conditions.private = frozenset({0})
    star.world.spawn(2, edges=[], is_open=True)
    inviter, joiner = star.world.hosts
    joiner.put(Found(inviter.address, "ticket"))
    star.run(1)
    inviter.add_peer(joiner.address)
    star.run(120)
    star.dials.clear()
    star.run(3 * UNDIALABLE_MS_MAX / 1000)
    assert star.link_counts() == [1, 1]
    assert 1 <= star.dials["n0"] <= 3
