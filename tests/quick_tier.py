"""
The rules that mark tests `full`, so that `make test` stays quick.

Journeys, properties and the modules of `COSTLY` are `full`, except those in `KEPT`. Both tables
hold paths below `tests`, and `KEPT` also `FILE::FUNCTION`. A marker in the test always counts.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
#: Modules whose tests take about 0.1 s of CPU time each and over 1.5 s in all,
#: and folders that consist mostly of such.
COSTLY = (
    "attack/test_fold_costs.py",
    "attack/test_verdict_costs.py",
    "capability/test_histories.py",
    "cli/test_everyday_input.py",
    "fuzz/",
    "lifecycle/test_one_writer.py",
    "lifecycle/test_races.py",
    "mesh/api/http/test_app.py",
    "mesh/api/http/test_token_scope.py",
    "mesh/api/sdk/test_backends.py",
    "mesh/api/sdk/test_batches.py",
    "mesh/api/sdk/test_embedded.py",
    "mesh/api/sdk/test_responses.py",
    "mesh/api/test_bridge.py",
    "mesh/consensus/test_histories.py",
    "mesh/engine/",
    "mesh/features/access/",
    "mesh/features/automation/test_escalation.py",
    "mesh/features/automation/test_expiry.py",
    "mesh/features/automation/test_triggers.py",
    "mesh/features/files/test_local.py",
    "mesh/features/imports/test_beads.py",
    "mesh/features/index/test_deferred.py",
    "mesh/features/index/test_periods.py",
    "mesh/features/index/test_service.py",
    "mesh/features/policy/test_budgets.py",
    "mesh/features/policy/test_costly_tasks.py",
    "mesh/features/policy/test_hard_budgets.py",
    "mesh/features/policy/test_rates.py",
    "mesh/features/query/test_queries.py",
    "mesh/features/reporting/test_untaken.py",
    "mesh/features/tasks/",
    "mesh/features/voting/test_voters.py",
    "mesh/gossip/test_network.py",
    "mesh/gossip/test_soak.py",
    "mesh/node/test_bootstrap.py",
    "mesh/node/test_crashpoints.py",
    "mesh/node/test_node_failures.py",
    "mesh/node/test_write_window_faults.py",
    "mesh/replica/test_order.py",
    "mesh/swarm/test_confirmations.py",
    "mesh/swarm/test_indirect_confirmations.py",
    "mesh/transport/test_routes.py",
    "mesh/worker/git/",
    "mesh/worker/project/test_following.py",
    "mesh/worker/sandbox/test_registries.py",
    "mesh/worker/test_gate_check.py",
    "mesh/worknode/test_origins.py",
    "released/python/",
    "released/test_stored_data.py",
    "simulations/literature/test_experiment.py",
    "simulations/test_automation.py",
    "simulations/test_byzantine.py",
    "simulations/test_consensus_fields.py",
    "simulations/test_drills.py",
    "simulations/test_faults.py",
    "simulations/test_files.py",
    "simulations/test_report.py",
    "simulations/test_startup_rows.py",
    "simulations/test_when_apart.py",
    "worst/",
)
KEPT = (
    # The main journeys.
    "cli/commands/test_join.py::test_second_home_joins_and_converges",
    "cli/commands/test_join.py::test_offline_writes_replicate_when_the_node_starts",
    "cli/test_task_commands.py",
    "mesh/api/sdk/test_contract.py",
    "mesh/api/sdk/test_guide.py::test_the_readmes_swarm_runs",
    "mesh/worker/git/test_commands.py::test_a_linked_backlog_is_landed_by_an_uncommitted_script",
    "released/test_homes.py",
    # Packages and guarantees that would otherwise have few tests or none.
    "mesh/engine/test_claims.py",
    "mesh/engine/test_engine.py",
    "mesh/engine/test_wire.py",
    "mesh/features/access/test_roles.py",
    "mesh/features/landing/test_stops.py",
    "mesh/features/tasks/test_documented_lifecycle.py",
    "mesh/features/tasks/test_queue.py",
)
_MARKS_WHOLE_FILE = re.compile(r"(?m)^pytestmark = .*\bmark\.(full|slow|bench|integration)\b")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--quick-files", action="store_true", help="Do not import files without quick tests."
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if config.getoption("quick_files") and collection_path.match("test_*.py"):
        return has_no_quick_tests(collection_path) or None
    return None


def has_no_quick_tests(file: Path) -> bool:
    """Whether that is certain without importing *file*."""
    name = file.relative_to(TESTS).as_posix()
    if any(name.startswith(kept.partition("::")[0]) for kept in KEPT):
        return False
    return name.startswith(COSTLY) or _MARKS_WHOLE_FILE.search(file.read_text()) is not None


# This runs after conftest.py has marked the journeys, and before pytest applies `-m`.
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        name = item.nodeid.removeprefix("tests/")
        is_journey = any(map(item.get_closest_marker, ("integration", "netns")))
        is_property = getattr(item.obj, "is_hypothesis_test", False)
        if (is_journey or is_property or name.startswith(COSTLY)) and not name.startswith(KEPT):
            item.add_marker(pytest.mark.full)
