//! Checks that the tests and scripts that check each promise of the manual exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const PROMISES: &str = "docs/testing.md";

/// The tests and scripts of each promise, in order. The comments name the faults that they inject.
const CHECKS: &[&[&str]] = &[
    // 1. A power cut at any call, with unsynced data kept, lost or garbled.
    &[
        "random_lives_break_no_promise",
        "random_lives_of_an_event_log_break_no_promise",
        "kept_seeds_break_no_promise",
        "a_fault_at_any_call_is_told_and_loses_nothing_with_linked_syncs",
        "a_fault_at_any_call_is_told_and_loses_nothing_with_dsync",
        "a_fault_at_any_call_is_told_and_loses_nothing_with_write_then_sync",
        "what_a_crash_leaves_is_recovered_and_loses_nothing_acknowledged",
        "scripts/power-cuts.sh",
    ],
    // 2. As for promise 1.
    &[
        "random_lives_break_no_promise",
        "acknowledgement_is_by_contiguous_prefix",
        "a_file_cut_at_any_byte_opens_with_a_prefix",
    ],
    // 3. As for promise 1, and a crash during recovery.
    &[
        "random_lives_break_no_promise",
        "a_repair_that_fails_anywhere_is_finished_by_the_next_one",
        "recovery_of_any_directory_shows_only_valid_records_and_shows_them_again",
    ],
    // 4. Repeated crashes and recoveries in one directory.
    &[
        "random_lives_break_no_promise",
        "a_torn_write_is_not_completed_by_a_later_torn_write",
        "records_whose_truncation_counts_are_not_shown_after_a_power_cut",
    ],
    // 5. A kill, then an open, then a power cut.
    &[
        "random_lives_break_no_promise",
        "the_last_segment_is_synced_before_it_is_read_and_before_it_is_shown",
        "recovery_of_any_directory_shows_only_valid_records_and_shows_them_again",
        "scripts/power-cuts.sh",
    ],
    // 6. An interrupted write that garbles its sectors.
    &[
        "random_lives_break_no_promise",
        "every_write_goes_into_the_slot_that_does_not_count",
        "an_unsynced_sector_is_old_new_or_garbage_and_a_synced_one_is_new",
        "in_blocks_of_16_kib_each_batch_that_is_cached_begins_a_block",
    ],
    // 7. A transient or permanent error at every call.
    &[
        "a_fault_at_any_call_is_told_and_loses_nothing_with_linked_syncs",
        "a_fault_at_any_call_is_told_and_loses_nothing_with_dsync",
        "a_fault_at_any_call_is_told_and_loses_nothing_with_write_then_sync",
        "the_first_failed_operation_is_final_and_its_cause_reaches_everyone",
        "what_was_acknowledged_before_a_failure_is_there_after_reopening",
        "a_failure_reaches_every_caller_of_an_event_log_with_its_root_cause",
        "a_failing_disk_ends_it_with_the_cause_and_no_false_acknowledgement",
        "a_write_that_is_cut_short_ends_the_log_and_loses_nothing",
        "a_disk_that_goes_away_is_told_and_has_everything_when_it_is_back",
    ],
    // 8. Unsynced directory changes kept or lost independently.
    &[
        "random_lives_break_no_promise",
        "nothing_is_acknowledged_before_its_segment_has_its_name",
        "a_segment_gets_its_name_only_when_all_before_it_is_durable",
        "the_file_gets_its_name_when_it_is_durable",
        "scripts/power-cuts.sh",
    ],
    // 9. Late and reordered completions, broken links, short writes.
    &[
        "random_lives_break_no_promise",
        "a_sync_covers_only_writes_that_were_complete_when_it_began",
        "a_data_sync_does_not_cover_its_neighbours",
        "a_cut_chain_ends_the_queue_and_is_never_acknowledged",
        "a_sync_that_ran_without_its_write_is_no_success",
    ],
    // 10. EINTR, EAGAIN or EBUSY from the ring; a full disk; io_uring or O_DIRECT refused.
    &[
        "a_busy_kernel_is_tried_again_and_nothing_is_lost",
        "a_short_submit_between_chains_only_delays_the_rest",
        "auto_keeps_its_promise_whatever_call_is_refused",
        "refused_direct_io_leaves_the_ring_with_the_page_cache",
        "a_full_disk_loses_nothing_and_appends_go_on_when_there_is_room",
        "a_change_of_state_without_room_changes_nothing_and_the_log_goes_on",
    ],
    // 11. SIGKILL at any time.
    &[
        "a_killed_writer_loses_nothing_it_acknowledged",
        "a_service_that_is_killed_again_and_again_has_exact_totals",
        "random_lives_break_no_promise",
        "killed_writers_lose_nothing_and_the_next_one_goes_on",
        "killed_writers_of_streams_lose_nothing_and_the_next_one_goes_on",
    ],
    // 12. Flipped bits; zeroed, garbled, swapped or stale blocks; truncated, extended, missing,
    // duplicated or renamed files; wrong reads.
    &[
        "nothing_with_a_witness_is_lost_in_silence_whatever_is_damaged",
        "a_wrong_read_is_named_and_hides_nothing_that_has_a_later_witness",
        "after_a_pause_damage_to_the_last_record_is_noticed",
        "a_segment_of_another_log_is_never_a_torn_tail_r_c5",
        "no_flipped_bit_loses_records_that_the_state_proves",
        "a_segment_shows_what_a_plain_reader_finds_in_it",
        "what_decodes_as_a_batch_is_what_was_encoded",
        "what_counts_in_a_state_file_is_read_again",
        "the_reader_of_events_takes_any_directory",
    ],
    // 13. Missing io_uring features.
    &[
        "a_ring_works_with_every_set_of_flags",
        "without_skipped_completions_a_chain_waits_for_both",
        "whatever_refuses_the_ring_auto_falls_back_and_explains",
    ],
    // 14. Any thread schedule, with concurrent close, drop or failure.
    &[
        "many_threads_get_dense_numbers_and_everything_is_there_after_reopening",
        "whoever_waits_hears_of_the_close",
        "every_sleeper_is_woken_at_its_level",
        "a_wake_before_the_wait_is_not_lost_and_wakes_are_merged",
        "the_last_handle_may_be_dropped_on_the_ring_thread",
        "scripts/sanitize.sh",
        "nobody_waits_for_ever_for_a_segment",
        "every_queued_batch_is_written",
        "one_appender_leads_and_none_of_those_who_hold_a_ticket",
    ],
    // 15. Deliberate bugs, one at a time.
    &["scripts/mutations.sh"],
    // 16. A changed working directory; a renamed, replaced or unrelated directory; links and FIFOs
    // with a log's file names.
    &[
        "a_log_of_a_relative_path_stays_in_its_directory_when_the_process_changes_to_another",
        "a_directory_that_is_replaced_underneath_is_told_at_the_next_segment",
        "a_log_whose_active_segment_was_replaced_goes_no_further_and_leaves_the_new_file_alone",
        "a_directory_of_somebody_else_is_refused_and_nothing_in_it_changes",
        "a_path_that_cannot_be_made_is_refused_and_nothing_of_it_is_left",
        "every_kind_of_writer_fails_once_its_directory_is_deleted",
    ],
    // 17. fork, with or without exec.
    &[
        "a_child_process_leaves_the_logs_of_its_parent_alone",
        "a_log_that_was_closed_opens_again_while_other_processes_are_started",
    ],
    // 18. Descriptor exhaustion during rotation.
    &["rotation_without_descriptors_says_so_and_loses_nothing"],
    // 19. A writer that truncates and recycles segments.
    &[
        "a_healthy_log_is_never_called_damaged_beside_its_writer",
        "damage_and_missing_files_are_reported_if_two_consecutive_attempts_agree",
        "a_reader_without_the_lock_is_told_what_the_writer_truncated",
        "a_reader_without_the_lock_is_told_what_the_writer_cut_off",
        "readers_stop_at_a_cut_by_the_next_writer",
    ],
    // 20. Callbacks that wait; wakers that append, rotate or close.
    &[
        "a_callback_of_a_ticket_is_called_once_and_may_submit_but_not_wait",
        "a_waker_that_would_wait_for_its_log_is_told_so",
        "a_future_that_is_dropped_leaves_no_waker_behind",
        "a_ticket_that_is_dropped_takes_its_waker_with_it",
        "two_logs_may_drop_the_last_handles_of_each_other_in_their_wakers",
    ],
    // 21. Torn or stale records that contain headers, other format versions, or batches forged for
    // their position.
    &[
        "batches_that_a_user_made_prove_nothing",
        "bytes_of_a_user_that_state_a_newer_version_are_a_torn_tail",
        "bytes_of_a_user_that_look_like_another_log_are_a_torn_tail",
        "a_stand_alone_batch_in_a_torn_record_proves_nothing",
        "a_search_reads_the_file_once_whatever_headers_users_have_stored",
        "a_batch_is_valid_at_its_place_and_nowhere_else",
    ],
    // 22. Damage before, inside or after the requested records; failing output streams.
    &[
        "every_reading_of_a_damaged_log_says_so",
        "every_opening_of_a_damaged_store_says_so",
        "every_reading_of_a_damaged_event_log_says_so",
        "a_dump_of_a_damaged_log_prints_what_is_before_the_damage_and_tells_it",
        "a_dump_of_a_damaged_store_or_event_log_tells_it_as_well",
        "an_append_that_tolerates_damage_tells_what_it_cut_off",
        "code_1_of_a_damaged_log",
        "what_tolerance_cuts_away_is_kept_and_reported_until_it_is_acknowledged",
    ],
    // 23. A deleted `lock` file, concurrent opens, a killed writer.
    &[
        "a_second_writer_is_refused_although_the_lock_file_was_deleted",
        "a_log_that_was_closed_opens_again_while_other_processes_are_started",
    ],
    // 24. Power cuts, kills and `truncate_after`, with a tail in the same or another process.
    &[
        "random_lives_break_no_promise",
        "a_tail_elsewhere_shows_a_record_once_something_behind_it_proves_it",
        "a_tail_goes_on_after_a_cut_behind_it_and_ends_if_what_it_showed_is_gone",
    ],
    // 25. Truncation at both ends, retention, power cuts, kills, restores, failovers.
    &[
        "random_histories_lose_mix_and_hide_nothing",
        "consumers_get_every_record_or_an_error_that_says_what_they_missed",
        "every_stored_line_arrives_exactly_once_although_both_sides_are_killed",
    ],
    // 26. A power cut or an I/O error at any call of the upgrade; a full disk.
    &[
        "a_fault_at_any_call_of_an_upgrade_loses_nothing",
        "a_log_on_a_full_disk_is_upgraded_and_can_be_truncated",
        "golden_logs_of_every_kind_open_through_their_own_interface",
        "every_consumer_resumes_after_its_commit",
        "every_replica_catches_up_and_can_be_promoted",
        "scripts/releases.sh",
    ],
    // 27. Lost, repeated and delayed messages; power cuts and kills on both sides; truncation;
    // compaction; invalid bytes from the peer.
    &[
        "random_histories_lose_mix_and_hide_nothing",
        "the_replica_of_a_compacted_store_is_a_past_state_of_it_or_incomplete",
        "garbage_another_version_or_a_cut_frame_is_named_and_changes_nothing",
        "no_peer_changes_a_leader_or_damages_a_replica",
    ],
    // 28. As for promise 27.
    &[
        "random_histories_lose_mix_and_hide_nothing",
        "a_promoted_follower_has_what_it_acknowledged_although_both_sides_are_killed",
        "two_sides_swap_roles_and_lose_no_confirmed_write",
    ],
    // 29. A leader that was restored from a backup, also with a later `truncate_after`; tolerated
    // damage.
    &[
        "random_histories_lose_mix_and_hide_nothing",
        "a_follower_keeps_what_a_restored_leader_lacks_even_after_a_truncation",
        "a_follower_keeps_what_its_leader_lost_to_damage",
    ],
    // 30. A follower that is slow, stuck or dead, or sends invalid requests.
    &[
        "random_histories_lose_mix_and_hide_nothing",
        "the_leader_can_wait_for_a_follower_and_appends_while_it_is_stuck",
        "no_peer_changes_a_leader_or_damages_a_replica",
    ],
    // 31. A power cut or an I/O error at any call of a snapshot; a full disk; failovers and
    // restores.
    &[
        "no_sequence_of_faults_full_disks_and_restarts_undoes_anything_that_was_shown",
        "no_failover_or_restore_loses_a_confirmed_command_or_applies_one_twice",
    ],
    // 32. A slow, stopped or damaged consumer; restarts at the limit.
    &["the_limit_holds_and_no_record_is_missed_while_producers_outrun_the_consumer"],
    // 33. Any order of deletes; power cuts; a disk that fills while the log is closed.
    &[
        "a_full_log_can_be_emptied_in_any_order_although_its_disk_fills_while_it_is_closed",
        "copies_are_no_larger_than_their_segment",
    ],
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The numbers of the promises in the manual.
fn promises() -> Vec<usize> {
    let text = fs::read_to_string(root().join(PROMISES)).unwrap();
    let section = text.split_once("\n## Promises\n").unwrap().1.split("\n#").next().unwrap();
    section.lines().filter_map(|line| line.split_once(". ")?.0.parse().ok()).collect()
}

/// The names of all tests.
fn tests() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let dirs = ["src", "tests", "examples", "integrations/archive/src"];
    let mut dirs = Vec::from(dirs.map(|dir| root().join(dir)));
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|end| end == "rs") {
                names.extend(tests_in(&path));
            }
        }
    }
    names
}

/// The test functions in a file, including those inside `proptest!`.
fn tests_in(path: &PathBuf) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap();
    let after = text.split("#[test]").skip(1);
    let name = |code: &str| Some(code.split_once("fn ")?.1.split_once('(')?.0.trim().to_owned());
    after.filter_map(name).collect()
}

#[test]
fn every_test_and_script_of_a_promise_exists() {
    let tests = tests();
    for (number, checks) in (1..).zip(CHECKS) {
        for &name in *checks {
            let exists = match name.strip_prefix("scripts/") {
                Some(_) => root().join(name).is_file(),
                None => tests.contains(name),
            };
            assert!(exists, "promise {number} cites {name}, which does not exist");
        }
    }
    assert!(!tests.contains("no_such_test"));
}

#[test]
fn every_promise_has_a_test() {
    assert_eq!(promises(), Vec::from_iter(1..=CHECKS.len()));
    for (number, checks) in (1..).zip(CHECKS) {
        assert!(!checks.is_empty(), "promise {number} has no test");
    }
}
