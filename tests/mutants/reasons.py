"""
Why each seeded bug must be caught: the first test that fails, and words of its exception.

Any failure would count otherwise, even that of a test which cannot start. If a change gives a bug
another reason, `make breaks` prints the new one. Check that it is the bug's before you copy it.
"""

from __future__ import annotations

from typing import Final

REASONS: Final = {
    "the first to arrive wins a timestamp tie": (
        "test_every_order_gives_the_specified_state",
        "AssertionError",
    ),
    "an operation before its Worknode's creation is dropped": (
        "test_every_order_gives_the_specified_state",
        "AssertionError",
    ),
    "an older move is applied on top of newer ones": (
        "test_every_interleaving_equals_sort_and_replay",
        "AssertionError: assert [(",
    ),
    "a restart forgets what came after the snapshot": (
        "test_a_restart_at_any_time_changes_nothing",
        "At index 4 diff",
    ),
    "effects before the commit": (
        "test_a_failed_commit_fails_its_requests_and_nothing_else_happens",
        "Failed: DID NOT RAISE StorageError",
    ),
    "a block ends without asking whether its batch failed": (
        "test_callers_learn_only_of_durable_writes_and_never_hang",
        "a caller learnt of a write that is not on disk",
    ),
    "a block ends before its commit": (
        "test_callers_learn_only_of_durable_writes_and_never_hang",
        "a caller learnt of a write that is not on disk",
    ),
    "a failed commit is kept from its window": (
        "test_callers_learn_only_of_durable_writes_and_never_hang",
        "a caller learnt of a write that is not on disk",
    ),
    "a window opens without the read barrier": (
        "test_callers_learn_only_of_durable_writes_and_never_hang",
        "a caller learnt of a write that is not on disk",
    ),
    "a read in a block overlooks a failed window": (
        "test_callers_learn_only_of_durable_writes_and_never_hang",
        "a read lacks an earlier write",
    ),
    "a refused write in a window is acknowledged": (
        "test_callers_learn_only_of_durable_writes_and_never_hang",
        "a caller learnt of a write that is not on disk",
    ),
    "a failed commit is taken for a good one": (
        "test_a_failed_commit_fails_its_requests_and_nothing_else_happens",
        "Failed: DID NOT RAISE StorageError",
    ),
    "commits are not synced to disk": (
        "test_refused_commit_stays_refused_after_a_crash",
        "assert 'disk I/O error' in ''",
    ),
    "a restart loses pending writes": (
        "test_a_row_is_durable_before_its_reply_and_not_in_the_state_hash",
        "AssertionError: assert 0 == 1",
    ),
    "signatures are not verified": (
        "test_any_flipped_bit_is_detected",
        "can be flipped without notice",
    ),
    "a body need not be the one that was signed": (
        "test_any_flipped_bit_is_detected",
        "can be flipped without notice",
    ),
    "a grant may give more than its issuer has": (
        "test_a_child_wider_than_its_parent_is_void",
        "<Verdict.COUNTS: 0> != <Verdict.VOID: 1>",
    ),
    "another member's grant is accepted": (
        "test_members_and_grants_include_only_valid_ones",
        "AssertionError: assert Authority(",
    ),
    "members of equal rank can revoke each other": (
        "test_mutual_revocation",
        "<Reason.REVOKED: 'revoked'>) != (<Verdict.COUNTS",
    ),
    "backdated writes survive a revocation": (
        "test_backdated_operation_of_a_revoked_key",
        "<Verdict.COUNTS: 0> != <Verdict.VOID: 1>",
    ),
    "a replaced founder's key stays valid": (
        "test_stolen_founder_key",
        "!= <Reason.REVOKED: 'revoked'>",
    ),
    "a grant applies outside its scope": (
        "test_scope_is_judged_by_origin_not_position",
        "outside the grant's scope",
    ),
    "a move changes which grants cover a Worknode": (
        "test_scope_is_judged_by_origin_not_position",
        "outside the grant's scope",
    ),
    "a pending buffer grows": (
        "test_pending_buffers_evict_the_oldest_at_their_limit",
        "AssertionError: assert (4 == 3)",
    ),
    "a peer may announce without limit": (
        "test_announced_logs_per_link_are_limited_and_freed_on_close",
        "AssertionError: assert 1029 == 1024",
    ),
    "a peer that never answers is asked forever": (
        "test_unanswered_requests_count_until_something_is_relayed",
        ".deadline",
    ),
    "the inbox grows": ("test_full_inbox_blocks_the_sender", ".cancelled_caught"),
    "an outbox grows": (
        "test_peer_that_reads_nothing_is_closed_within_the_memory_limit",
        "AssertionError: assert not True",
    ),
    "requests that wait are not counted": (
        "test_pending_requests_are_bounded",
        "the node is too busy: it accepted no request",
    ),
    "a subscriber's buffer grows": (
        "test_a_slow_subscriber_is_served_from_the_store",
        "AssertionError: assert 9 <= 8",
    ),
    "values nest without limit": (
        "test_nesting_is_bounded_in_both_directions",
        "Failed: DID NOT RAISE CodecError",
    ),
    "a peer's message has no size limit": (
        "test_message_at_its_limit_is_accepted_and_one_byte_more_refused",
        "Failed: DID NOT RAISE FrameError",
    ),
    "an answer waits until a peer has answered": (
        "test_write_response_needs_only_the_disk",
        "the write has no reply yet",
    ),
    "a local write wakes the network": (
        "test_a_write_is_persisted_then_answered_then_pushed",
        "'Send' != 'Persist'",
    ),
    "every linked peer is in sync": (
        "test_in_sync_needs_digests_and_ends_with_a_change",
        "where True = LinkSync(",
    ),
    "a peer's hashes are not compared": (
        "test_rows_that_exceed_the_buffer_are_completed_by_the_peer",
        "AssertionError: not done in time",
    ),
    "a timeout is reported as a failure": (
        "test_missing_reply_is_an_unknown_outcome",
        "BackPressure: no response within",
    ),
    "an unmeasured value is reported": (
        "test_no_peer_is_in_sync_before_roots_are_exchanged",
        "AssertionError: assert (False, None) == (None, None)",
    ),
    "a state machine creates its own randomness": (
        "test_recorded_run_replays_identically",
        "has other effects",
    ),
    "a state machine reads the clock": (
        "test_recorded_run_replays_identically",
        "has other effects",
    ),
    "a channel error escapes its link": (
        "test_a_cut_connection_is_a_hang_up_only_if_it_is_direct",
        "FrameError: the connection was cut off",
    ),
    "an internal error escapes its link": (
        "test_internal_error_closes_only_its_link",
        "RuntimeError: a mistake",
    ),
    "a stranger's handshake ends the node": (
        "test_error_in_a_handshake_closes_only_its_connection",
        "RuntimeError: a mistake",
    ),
    "an effect that fails takes the others with it": (
        "test_failing_effect_does_not_affect_others",
        "RuntimeError: a mistake",
    ),
    "mDNS that fails ends the node": (
        "test_failures_are_logged_and_retried_with_backoff",
        "OSError: [Errno 19] No such device",
    ),
    "an error in one call ends the node": (
        "test_internal_error_fails_one_call_and_the_node_continues",
        "Internal Server Error",
    ),
    "a slow subscriber holds up the others": (
        "test_the_unread_events_of_one_subscriber_delay_no_other",
        "TooSlowError",
    ),
    "a failed check is not run again": (
        "test_nights_with_one_fault",
        "Violation: only a task's own fault uses an attempt",
    ),
    "a task is blamed without a run on the target": (
        "test_nights_with_one_fault",
        "Violation: only a task's own fault uses an attempt",
    ),
    "any earlier pass authorizes a push": (
        "test_nights_with_one_fault",
        "Violation: work that fails its check is not reviewed as passing",
    ),
    "a lander does not look for its task on the target": (
        "test_nights_that_lose_replies_to_landings",
        "Violation: a checked landing reads as checked",
    ),
    "an obstacle is not reported": (
        "test_nights_with_one_fault",
        "Violation: a delivery that is not landing shows why",
    ),
    "a machine's trouble uses attempts": (
        "test_nights_with_one_fault",
        "Violation: only a task's own fault uses an attempt",
    ),
    "a crash's lock files stay": (
        "test_nights_with_one_fault",
        "Violation: nothing is left behind: the worktree",
    ),
    "a protected file lands without a person": (
        "test_nights_with_one_fault",
        "Violation: what needs a person's approval waits for it",
    ),
    "jobs of one session take over the same task": (
        "test_a_fixed_batch_has_no_violation",
        "recorded_runs: ",
    ),
    "a task is offered while its stopped handler runs": (
        "test_a_fixed_batch_has_no_violation",
        "runs_alone: ",
    ),
    "a run that cannot be resumed makes way": (
        "test_a_fixed_batch_has_no_violation",
        "causes: ",
    ),
    "a stopped run does not record its last request": (
        "test_a_fixed_batch_has_no_violation",
        "bills: ",
    ),
    "the brake stops no run": (
        "test_a_fixed_batch_has_no_violation",
        "late_requests: ",
    ),
    "a broken worker goes on beside a healthy one": (
        "test_a_fixed_batch_has_no_violation",
        "sound_tasks: ",
    ),
    "only a long silence makes a node look at its claims": (
        "test_a_fixed_batch_has_no_violation",
        "lost_runs: ",
    ),
    "a wait does not look behind a prerequisite": (
        "test_a_wait_names_what_a_person_must_do",
        "the wait omits the prerequisite",
    ),
    "a run continues the shortest line": (
        "test_a_fixed_batch_has_no_violation",
        "repeats 'step2' of its line",
    ),
    "a run gets the steps of all lines": (
        "test_the_lines_of_a_partition_are_not_mixed",
        "'laptop'",
    ),
    "one yes answers all of a task's confirmations": (
        "test_a_fixed_batch_has_no_violation",
        "has acted without a yes of its own",
    ),
    "a yes is read as a no": (
        "test_a_fixed_batch_has_no_violation",
        "has 0 actions for 2 yeses",
    ),
    "a pruning removes what an open task has created under a key": (
        "test_an_open_or_failed_task_keeps_what_it_has_created",
        "a pruning has removed results",
    ),
    "replay keeps only the errors of repeated calls": (
        "test_handlers_keep",
        "with replay=True, no call gets another's result or yes",
    ),
    "a step that succeeds after its error raises no flag": (
        "test_handlers_keep",
        "by default, no mix-up or second payment is silent",
    ),
    "a resumed run takes a message again": (
        "test_handlers_keep",
        "AssertionError: no wait ends early, and each message is read once",
    ),
    "a step whose error is stored is called again": (
        "test_handlers_keep",
        "with replay=True, only a step that was under way repeats",
    ),
    "a yes of a discarded line raises no flag": (
        "test_handlers_keep",
        "a yes causes one action, or the task is flagged",
    ),
    "branches that follow each other count as together": (
        "test_handlers_keep",
        "a sound handler finishes, without a flag",
    ),
    "all lines have the same anchor": (
        "test_another_line_does_not_get_the_yes",
        "['unread'] != []",
    ),
    "a key takes effect before the revocation that it names": (
        "test_a_relay_that_withholds_a_revocation_gets_no_later_key",
        "AssertionError",
    ),
    "a revoked full reader's epoch stays safe": (
        "test_a_revoked_full_reader_cannot_choose_the_epoch",
        "AssertionError",
    ),
    "an operation counts in any box": (
        "test_an_operation_in_a_box_that_its_items_reader_cannot_open_counts_nowhere",
        "AssertionError",
    ),
    "a plain body goes to a restricted member": (
        "test_an_absent_members_plain_entries_wait_for_the_keeper",
        "AssertionError",
    ),
}
