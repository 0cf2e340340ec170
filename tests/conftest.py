"""
Shared test setup: hypothesis profiles, SIGINT handling, and this run's random seeds.

The seeds are printed at the end of the run.
"""

import os
import random
import signal

import pytest
from hypothesis import HealthCheck, Phase, settings

# A shell starts background jobs with SIGINT ignored, which their children would inherit.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# The same examples on every machine and in every run, because a flaky test alerts the wrong person.
# No deadline either: it would measure the machine, and pytest's timeout still applies.
settings.register_profile(
    "default", max_examples=100, derandomize=True, deadline=None, print_blob=True
)
# New examples on every run, many of them: `make slow`.
settings.register_profile(
    "slow",
    max_examples=5_000,
    stateful_step_count=200,
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
# For thousands of runs (`make mutants`), and for line coverage (`make coverage`). A failing example
# is enough there; shrinking it would cost more than everything else.
settings.register_profile(
    "few",
    settings.get_profile("default"),
    max_examples=25,
    database=None,
    phases=[Phase.explicit, Phase.generate],
)
settings.load_profile("default")

#: The first of the seeds that `tests/simulations/test_seeds.py` runs.
SEED = "MESH_SIM_SEED"
#: The name of the test property whose values are printed at the end, from any worker process.
SUMMARY = "summary"


def pytest_configure() -> None:
    # Worker processes inherit the variable, so all use the same seed.
    os.environ.setdefault(SEED, str(random.SystemRandom().randrange(1 << 32)))


#: Test files that take long. They are marked `integration`, so `make quick` leaves them out.
LONG = (
    "capability/test_histories.py",
    "crdt/test_lattice.py",
    "features/backup/test_snapshots.py",
    "features/monitoring/test_causes.py",
    "features/monitoring/test_peer_down.py",
    "features/tasks/test_regions.py",
    "gossip/test_network.py",
    "gossip/test_soak.py",
    "gossip/test_views.py",
    "replica/state/test_compare.py",
    "replica/test_members.py",
    "replica/test_order.py",
    "worknode/test_equivalence.py",
)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.nodeid.partition("::")[0].endswith(LONG):
            item.add_marker(pytest.mark.integration)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [*terminalreporter.getreports("passed"), *terminalreporter.getreports("failed")]
    lines = [line for report in reports for name, line in report.user_properties if name == SUMMARY]
    if lines:
        terminalreporter.section("fresh seeds")
        terminalreporter.write_line("\n".join(sorted(map(str, lines))))
