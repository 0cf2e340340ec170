"""One task on real nodes, with each fault of each host at each point of the task's run."""

import pytest

from tests.search.running import play_in_child
from tests.search.three_hosts import scenario

pytestmark = pytest.mark.slow

PROGRAM = [["sleep", 2], ["step", 2], ["pay", 2], ["step", 2]]
#: Before the claim, and within each step.
POINTS_S = (1.5, 3, 5, 7)
FAULT_S = 45
#: Each fault with its arguments, and the event that ends it.
FAULTS = {
    "kill": ((), "start"),
    "split": ((), "heal"),
    "silence": ((), "heal"),
    "one_way": ((True,), "heal"),
    "freeze": ((FAULT_S,), "heal"),
}


@pytest.mark.parametrize("is_binding", [True, False], ids=["majority", "only once"])
@pytest.mark.parametrize("new_hosts", [None, ["c"]], ids=["one list", "changed list"])
@pytest.mark.parametrize("host", ["a", "b"])
@pytest.mark.parametrize("fault", FAULTS)
def test_no_point_of_a_run_breaks_a_rule(player, fault, host, new_hosts, is_binding):
    arguments, remedy = FAULTS[fault]
    for at in POINTS_S:
        events = [(at, fault, host, *arguments), (at + FAULT_S, remedy, host)]
        if new_hosts:
            events.append((at + 1, "name_hosts", "c", new_hosts))
        played = scenario(PROGRAM, *events, is_binding=is_binding)
        outcome = player.submit(play_in_child, played).result()

        assert outcome.violations == [], f"at {at} s"
        assert outcome.history["pays"]
