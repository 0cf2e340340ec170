"""A member that was cut off before a swarm named its hosts does not know that it must stop."""

from collections import Counter

import pytest

from tests.majority.service import SWARM, jobs, service

pytestmark = pytest.mark.full


def test_the_majority_leaves_its_share_alone():
    with service("abc", hosts="", when_apart="share") as it:
        it.serve("ac", it.one_step(4), jobs=1)
        it.add("a", *jobs("job", 40))
        it.sleep(2)
        it.cut("c")
        it.sleep(20)
        it.on("a").set_majority(SWARM, ["a", "b"])
        cut_off = set(it.began())
        it.sleep(240)
        later = Counter(title for title in it.began() if title not in cut_off)
        assert set(later) & set(it.began(on="a")) and set(later) & set(it.began(on="c"))
        assert [title for title, count in later.items() if count > 1] == []
