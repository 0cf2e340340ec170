"""Each trigger firing has one effect despite crashes, partitions and clock skew."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from random import Random

import pytest

from capability.ids import CLASS_SHARED, worknode_id
from capability.ops import NS_PLAIN
from capability.values import Value
from crdt.cells import SET
from mesh.core.limits import BEAT_MS
from mesh.core.writes import Create, SetRegister, Write
from mesh.triggers.effects import ESCALATES
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import from_json
from simulations.clock import WALL_MS_START
from simulations.faults import FAULTS as ALL_FAULTS
from simulations.host import Host
from simulations.run import recover
from simulations.strike import draw_schedule
from simulations.world import SECOND_US, World
from tests.simulations.automation import AutomationLoad
from tests.tiers import tiered

pytestmark = pytest.mark.full


MINUTE_MS = 60_000
#: Only one in this many drawn faults is injected, so that hosts are healthy at times.
ONE_IN = 3


def cron_trigger(host: Host, number: int) -> list[Write]:
    """Return the writes for a trigger that creates a task each minute, titled with the time."""
    root, key = host.running.replica.store.root, f"each minute {number}".encode()
    trigger = worknode_id(root, CLASS_SHARED, key)
    action = {"create": {"title": f"{number} at {{date}} {{time}}"}}
    fields = {"type": "cron", "schedule": "* * * * *", "zone": "UTC", "action": from_json(action)}
    return [
        Create(root, "trigger", shared_key=key),
        *(SetRegister(trigger, NS_PLAIN, name, value) for name, value in fields.items()),
    ]


#: The recipients of an escalation, three minutes apart.
PATH = ("all", "@anna", "@board")


def escalating_alert(host: Host) -> list[Write]:
    """Return the writes for an alert that escalates along `PATH`."""
    root, key = host.running.replica.store.root, b"stuck"
    path = [{"to": recipient, "called": recipient, "after_s": 180} for recipient in PATH]
    alert = worknode_id(root, CLASS_SHARED, key)
    return [
        SetRegister(root, NS_PLAIN, "escalation", from_json(path)),
        Create(root, "alert", shared_key=key),
        SetRegister(alert, NS_PLAIN, ESCALATES, True),
    ]


def recipients(host: Host) -> list[Value]:
    """Return the recipient of every escalation message stored on *host*."""
    replica = host.running.replica
    messages = (
        node for node in replica.store.worknodes if kind_of(replica.store, node) == "message"
    )
    return [
        recipient
        for node in messages
        for recipient in read_fields(replica, node).members(NS_PLAIN, "recipients", SET)
    ]


def titles(host: Host) -> Counter[str]:
    replica = host.running.replica
    store = replica.store
    return Counter(
        title_of(replica, node) for node in store.worknodes if kind_of(store, node) == "task"
    )


FAULTS = (
    "halves",
    "isolated",
    "bridge",
    "one_way",
    "step",
    "drift",
    "freeze",
    "kill",
    "power_loss",
)


def run_with_faults(seed: int, *, hosts: int, triggers: int, minutes: int) -> int:
    """Fire triggers under faults, check that each had one effect, and return the count."""
    world = World(seed, beat_ms=BEAT_MS)
    world.spawn(hosts)
    founder = world.hosts[0]
    for number in range(triggers):
        world.submit(founder, *cron_trigger(founder, number))
    world.submit(founder, *escalating_alert(founder))
    world.run(until_s=world.now_s + 30)
    automation = AutomationLoad(world)
    automation.start()
    begin_us, end_us = world.now_us, world.now_us + minutes * 60 * SECOND_US
    kinds = [(kind, ALL_FAULTS[kind]) for kind in FAULTS]
    for strike in draw_schedule(Random(seed), kinds, hosts=hosts, for_s=minutes * 60)[::ONE_IN]:
        fault = ALL_FAULTS[strike.kind]
        world.at(begin_us + strike.at_us, fault.begin, world, strike)
        if strike.for_us:
            world.at(min(begin_us + strike.at_us + strike.for_us, end_us), fault.end, world, strike)
    world.run(until_s=end_us / SECOND_US)
    automation.stop()
    recover(world)
    found = [titles(host) for host in world.hosts]
    assert all(titles_of_host == found[0] for titles_of_host in found), "the hosts do not agree"
    assert sorted(map(str, recipients(founder))) == sorted(PATH), "each recipient is notified once"
    twice = [title for title, count in found[0].items() if count > 1]
    assert not twice, f"more than one effect: {twice[:5]}"
    first_ms = WALL_MS_START + begin_us // 1000 // MINUTE_MS * MINUTE_MS + MINUTE_MS
    last_ms = WALL_MS_START + end_us // 1000
    expected = [at for at in range(first_ms, last_ms, MINUTE_MS) if automation.was_available(at)]
    assert len(expected) > 0.8 * minutes, "hosts were rarely healthy"
    wanted = {
        f"{number} at {datetime.fromtimestamp(at / 1000, UTC):%Y-%m-%d %H:%M}"
        for at in expected
        for number in range(triggers)
    }
    assert not (missed := wanted - set(found[0])), f"missed: {sorted(missed)[:5]}"
    return len(found[0])


@pytest.mark.parametrize("seed", tiered(range(3), quick=0, full=1))
def test_each_firing_has_one_effect_and_none_is_missed(seed: int) -> None:
    assert run_with_faults(seed, hosts=4, triggers=5, minutes=20) >= 5 * 16


@pytest.mark.slow
@pytest.mark.timeout(3_600)
def test_ten_thousand_firings() -> None:
    assert run_with_faults(48_213, hosts=5, triggers=50, minutes=210) >= 10_000
