"""Compatibility checks between two versions."""

from __future__ import annotations

import pytest
from attrs import evolve

from mesh.core.version import DISTRIBUTION
from mesh.engine.hello import FEATURES, PROTO_MAX
from mesh.features.cluster.upgrade import incompatibilities, limits
from mesh.gossip.messages import Hello
from mesh.replica.replica import RULES_VERSION

SAME = Hello(
    proto_min=PROTO_MAX,
    proto_max=PROTO_MAX,
    features=FEATURES,
    software="worknode-mesh/0.1.0",
    rules=RULES_VERSION,
    auth_root=bytes(32),
    data_root=bytes(32),
    your_heads=(None, None),
    addresses=(),
    region="",
    wall_ms=0,
    join=None,
)


def test_equal_versions_work_together() -> None:
    assert incompatibilities(SAME) == []


@pytest.mark.parametrize(
    ("other", "message"),
    [
        (evolve(SAME, features=FEATURES & ~1), "ignores claims and revocations"),
        (evolve(SAME, features=FEATURES & ~2), "no bulk transfer"),
        (evolve(SAME, features=FEATURES | 1 << 40), "upgrade this one"),
        (evolve(SAME, rules=RULES_VERSION - 1), "different rules, .*upgrade it"),
        (evolve(SAME, rules=RULES_VERSION + 1), "different rules, .*upgrade this one"),
        (evolve(SAME, proto_min=PROTO_MAX + 1, proto_max=PROTO_MAX + 1), "cannot connect"),
    ],
)
def test_each_incompatibility_is_reported(other: Hello, message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        raise AssertionError("; ".join(incompatibilities(other)))


def test_a_joining_release_that_names_no_version_lacks_only_what_came_later():
    joining = evolve(SAME, software=DISTRIBUTION)
    assert joining.version is None
    assert not joining.is_older_than(0, 9)
    assert joining.is_older_than(0, 10)
    assert limits(joining) == limits(evolve(SAME, software=f"{DISTRIBUTION}/0.9.0"))


@pytest.mark.parametrize("software", ["", "other", f"{DISTRIBUTION}/", f"{DISTRIBUTION}/0.6.0"])
def test_an_earlier_or_unreadable_version_is_older(software):
    assert evolve(SAME, software=software).is_older_than(0, 7)
