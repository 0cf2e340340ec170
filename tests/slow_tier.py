"""
The rules that mark tests `slow`, so that CI stays short. `make slow` runs them.

They move the releases between the oldest and the latest, the seeded bugs that test our checkers,
and further variants of a journey. A name is the start of a test's id below `tests`.
Every campaign is also marked `search`, which leaves it to `make seeds`.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.released.release import COMMITS, LATEST, RELEASE

#: CI runs these for every release. Other tests are slow if a parameter is one of `OTHER_RELEASES`.
EVERY_RELEASE = (
    "released/test_pruned_home.py",
    "released/test_stored_data.py::test_every_task_reads_as_in_the_release",
    "released/test_stored_data.py::test_replaying_the_log_gives_the_released_state",
    "released/test_stored_data.py::test_task_file_gives_the_released_results",
    "released/test_surface.py",
)
OTHER_RELEASES = tuple(release for release in COMMITS if release not in {RELEASE, LATEST})
#: By file and name, how many of the first cases stay in CI.
CASES_IN_CI = {
    # Mostly tests of one of `OTHER_RELEASES`.
    "mesh/worker/forge/test_stack_commands.py": {
        "test_a_writer_of_0_3": 0,
        "test_a_nights_work_is_reviewed": 1,
    },
    "released/test_mixed_budgets.py": {
        "test_a_budget_stays_hard": 0,
        "test_a_released_node_meters": 0,
    },
    "released/test_mixed_corrections.py": {
        "test_a_released_nodes_corrections_count": 0,
        "test_a_released_worker_answers": 0,
    },
    "released/test_mixed_fleets.py": {
        "test_a_released_node_accepts_a_runner": 0,
        "test_a_member_that_has_admitted_2000": 0,
    },
    "released/test_mixed_goals.py": {
        "test_a_released_node_cannot_complete": 0,
        "test_only_a_node_that_holds": 0,
    },
    "released/test_mixed_history.py": {"test_both_versions_land": 0},
    "released/test_mixed_landing.py": {"test_a_current_worker_on_a_node_of_0_2": 0},
    "released/test_mixed_notices.py": {"test_a_failure_on_a_released_node": 0},
    # Seeded bugs, and further seeds beside them.
    "lifecycle/test_races.py": {
        "test_the_enumeration_finds_a_seeded_bug": 1,
        "test_long_schedules_hold": 3,
    },
    "nights/test_nights.py": {
        "test_a_judge_on_a_stale_checkout_is_noticed": 0,
        "test_a_landing_under_another_check_without_its_flag_is_noticed": 0,
        "test_a_lander_that_keeps_an_outdated_check_is_noticed": 0,
        "test_a_batch_that_displaces_the_nights_work_is_noticed": 0,
        "test_an_agents_commit_that_is_flagged_as_left_out_is_noticed": 0,
        "test_a_weakened_test_that_reads_as_checked_is_noticed": 0,
    },
    "simulations/test_consensus_fields.py": {"test_a_seeded_bug": 0},
    "simulations/test_drills.py": {
        "test_a_seeded_bug_is_found[": 4,
        "test_every_checker_is_the_first": 0,
        "test_without_the_bug": 4,
    },
    "simulations/test_exclusive_tasks.py": {
        "test_a_seeded_bug": 0,
        "test_exclusive_task_never_has_two": 1,
    },
    "simulations/test_pruning.py": {
        "test_budgets_notice": 0,
        "test_a_fresh_seed": 1,
        "test_a_seed_that_once_failed": 3,
    },
    # Journeys that CI runs against the stand-in for GitHub. Gitea takes far more CPU time.
    "mesh/worker/forge/test_merging.py": {
        "test_the_up_to_date_rule_runs_ci_again_once_for_each[gitea": 0
    },
    "mesh/worker/forge/test_pull_requests.py": {
        "test_a_closed_pull_request_is_a_question_and_cancelling_closes_it[gitea": 0,
        "test_from_an_issue_to_a_dependant_that_has_the_code[gitea": 0,
    },
    "mesh/worker/forge/test_reverts.py": {
        "test_every_commit_of_the_pull_request_is_reverted_and_no_other[gitea": 0
    },
    "mesh/worker/forge/test_stacks.py": {
        "test_a_stack_whose_top_a_person_has_merged_with_git_is_done[gitea": 0,
        "test_an_approved_stack_merges_from_the_bottom_and_only_into_the_target[gitea": 0,
        "test_each_shows_its_own_change_before_and_after_a_merge_below[gitea": 0,
        "test_merged_into_the_one_below_it_is_done_when_that_lands[gitea": 0,
        "test_one_that_is_closed_with_its_base_is_opened_again[gitea": 0,
    },
    # Further seeds and variants.
    "acceptance/test_fleet.py": {"test_a_terminated_runner": 1},
    "crash/test_kill.py": {"test_acknowledged_writes_survive_sigkill": 1},
    "mesh/api/sdk/test_recipes.py": {"test_another_machine_finishes_the_agent_after_a_death": 2},
    "mesh/engine/test_convergence.py": {"test_random_histories_converge": 10},
    "mesh/features/tasks/test_rules_together.py": {"test_offers_can_be_claimed": 1},
    "mesh/forks/test_model.py": {
        "test_replicas_converge_to": 4,
        "test_replicas_with_full_buffers": 4,
    },
    "mesh/worker/forge/test_faults.py": {"test_every_request_may_fail": 2},
    "mesh/worker/git/test_histories.py": {"test_the_target_gains": 2},
    "mesh/worker/git/test_spares.py": {"test_no_mixture_of_misdeeds": 4},
    "mesh/worker/sandbox/test_agent_folder.py": {"test_it_lasts_through_a_failure": 1},
    "mesh/worker/sandbox/test_corrections.py": {"test_the_corrected_work_lands": 1},
    "mesh/worker/sandbox/test_visibility.py": {"test_no_planted_secret": 6},
    "released/test_installation.py": {"test_agent_hooks_run[0.1.0": 1},
    "simulations/literature/test_experiment.py": {"test_published_payloads": 1},
    "simulations/test_automation.py": {"test_each_firing_has_one_effect": 1},
    "simulations/test_regional_work.py": {"test_partition_costs_at_most": 5},
    "simulations/test_regressions.py": {"test_regression_plan": 3},
    "simulations/test_revocations.py": {"test_random_seed": 1},
}


# This runs before pytest applies `-m` and `-k`.
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    seen: Counter[tuple[str, str]] = Counter()
    for item in items:
        name = item.nodeid.removeprefix("tests/")
        file, _, case = name.partition("::")
        is_slow = _runs_another_release(item) and not name.startswith(EVERY_RELEASE)
        for start, kept in CASES_IN_CI.get(file, {}).items():
            if case.startswith(start):
                seen[file, start] += 1
                is_slow |= seen[file, start] > kept
        if "share_s" in item.fixturenames:
            item.add_marker(pytest.mark.search)
        if is_slow:
            item.add_marker(pytest.mark.slow)


def _runs_another_release(item: pytest.Function) -> bool:
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return any(isinstance(it, str) and it in OTHER_RELEASES for it in parameters.values())
