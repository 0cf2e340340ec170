"""No interleaving has a second call, and with any one rule broken, some interleaving has."""

import itertools

import pytest
from attrs import evolve

from mesh.core.inputs import Quorum
from mesh.worknode.tickets import host_lists, once
from tests.interleavings.model import Rules, Setting, explore

RULES = Rules()
#: Three hosts take in a fourth machine, and give up one of their own.
REPLACEMENT = (("b", "bcd"),)
#: Where the two runs can be.
PLACES = ["".join(pair) for pair in itertools.combinations_with_replacement("abcd", 2)]


def require_one_call(setting):
    found = explore(setting, RULES)

    assert found.second_call == []
    # Otherwise the rules could be safe by never calling.
    assert found.callers == {"run1", "run2"}


@pytest.mark.parametrize("runs", ["aa", "ab", "ad", "dd"])
def test_three_hosts_make_one_call_whichever_dies(runs):
    require_one_call(Setting(hosts="abc", runs=runs, tries=2, deaths=1))


@pytest.mark.full
def test_three_hosts_make_one_call_while_one_is_replaced():
    require_one_call(Setting(hosts="abc", runs="ad", changes=REPLACEMENT))


@pytest.mark.slow
@pytest.mark.parametrize("runs", PLACES)
@pytest.mark.parametrize(
    ("hosts", "changes"),
    [("abc", REPLACEMENT), ("abc", (("c", "c"),)), ("a", (("b", "abc"),)), ("d", (("a", "abc"),))],
    ids=["replaced", "shrunk", "grown", "moved"],
)
def test_the_hosts_make_one_call_through_a_death_and_a_change(hosts, changes, runs):
    require_one_call(Setting(hosts=hosts, runs=runs, changes=changes, deaths=1))


@pytest.mark.slow
def test_three_hosts_make_one_call_through_a_death_and_a_restore():
    require_one_call(Setting(hosts="abc", runs="ad", tries=2, deaths=1, restores=1))


def one_peer_fewer(*arguments):
    return [Quorum(max(0, it.needed - 1), it.peers) for it in host_lists.quorums(*arguments)]


def only_a_result_counts(own, tickets, **facts):
    known = [it for it in tickets if it.id == own or it.result is not None]
    return once.is_granted(own, known, **facts)


def wrong(name, setting, *marks, **rules):
    return pytest.param(setting, evolve(RULES, **rules), id=name, marks=marks)


@pytest.mark.parametrize(
    ("setting", "rules"),
    [
        wrong("half of the hosts", Setting(hosts="abc", runs="ab"), quorums=one_peer_fewer),
        wrong("only the own lanes", Setting(hosts="abc", runs="ab"), exchanges_all_lanes=False),
        wrong(
            "a ticket without a result is void",
            Setting(hosts="abc", runs="ab"),
            is_granted=only_a_result_counts,
        ),
        wrong(
            "a restored host answers at once",
            Setting(hosts="abc", runs="ab", restores=1),
            awaits_recovery=False,
        ),
        wrong(
            "a new list counts alone",
            Setting(hosts="a", runs="ab", changes=(("b", "b"),)),
            deciding=lambda *arguments: host_lists.deciding(*arguments)[:1],
        ),
        wrong(
            "a list that the barrier brings is ignored",
            Setting(hosts="a", runs="cb", changes=(("b", "b"),)),
            has_covered=lambda *_: True,
        ),
        wrong(
            "one barrier settles a list",
            Setting(hosts="d", runs="dc", changes=(("a", "abc"),)),
            barriers_to_settle=lambda *arguments: host_lists.barriers_to_settle(*arguments)[:1],
        ),
        wrong(
            "a concurrent change is ignored",
            Setting(hosts="a", runs="bc", changes=(("b", "b"), ("c", "c"))),
            pytest.mark.slow,
            may_settle=lambda *_, **__: True,
        ),
    ],
)
def test_each_rule_is_needed(setting, rules):
    assert explore(setting, rules).second_call
    require_one_call(setting)
