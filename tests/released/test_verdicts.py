"""This version parses and authorizes operations exactly as the last release does."""

from functools import cache

import pytest

from capability import data_body, ops
from mesh.worknode.state.origins import Origins
from tests.released import verdicts
from tests.released.release import release_python
from tests.tiers import tiered

pytestmark = pytest.mark.full

BODIES = 4_000


@cache
def released(seed):
    return release_python("-P", verdicts.__file__, seed, BODIES).splitlines()


@pytest.mark.parametrize("seed", tiered(range(20), quick=0, full=1))
def test_each_body_gets_the_releases_verdicts(seed):
    found = list(verdicts.verdicts(seed, BODIES))
    assert found == released(seed)
    assert {"refused", "COUNTS", "VOID", "UNDECIDED"} <= set(" ".join(found).split())


def test_a_cache_that_mixes_up_scopes_is_found(monkeypatch):
    is_within = Origins.is_within

    def in_any_scope(origins, node, scopes):
        is_known = any(node in known for known in origins._within.values())
        return is_known or is_within(origins, node, scopes)

    monkeypatch.setattr(Origins, "is_within", in_any_scope)
    assert list(verdicts.verdicts(0, BODIES)) != released(0)


def test_a_parser_that_accepts_more_is_found(monkeypatch):
    monkeypatch.setitem(data_body._PARSERS, (ops.OP_CLAIM, 2), lambda it, *_: ops.Claim(*it))
    assert list(verdicts.verdicts(0, BODIES)) != released(0)
