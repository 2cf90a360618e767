//! Golden tests of Raft. Each file in `scripts/` has the commands of one scenario and their expected output.
//!
//! The commands are those of `quorate_scripts` and of [`crate::cluster`].

use crate::cluster::RaftScript;
use quorate_scripts::consensus::Replicas;

quorate_scripts::scripts! {
    Replicas<RaftScript>:
    first_election
    a_change_is_refused_once_it_cannot_take_effect
    a_change_is_taken_back
    a_change_survives_its_leader
    a_change_that_replaces_another_is_reported
    a_joint_configuration_asks_both_majorities
    a_leader_that_a_member_does_not_know
    a_leader_that_is_removed_hands_over
    a_member_is_removed_and_added_again
    a_new_member_that_does_not_answer
    a_snapshot_with_its_members
    members_are_replaced
    a_deposed_leader_does_not_answer_reads
    a_leader_hands_over
    a_leader_that_cannot_hand_over_goes_on
    a_deposed_leader_refuses_what_it_has_not_begun
    a_duplicate_does_not_truncate
    a_higher_term_is_not_a_vote
    a_read_under_a_lease
    a_read_waits_for_an_entry_of_the_own_term
    a_read_waits_for_its_round
    a_snapshot_for_a_member_that_was_away
    a_snapshot_of_an_earlier_term
    a_truncated_tail_and_a_snapshot
    acknowledged_in_an_earlier_term
    acknowledged_only_once_durable
    batch_limits
    busy
    busy_by_bytes
    check_quorum_steps_down
    election_restriction
    figure_7
    figure_8
    figure_8_with_an_entry_of_its_own
    five_nodes
    hostile_messages
    late_conflict
    lost_append
    pipelined_replication
    pre_vote_for_a_term_that_has_begun
    pre_vote_keeps_the_term
    pre_vote_with_a_shorter_log_and_a_later_term
    reordered_appends
    retried_write
    session_limit
    single_node
    split_vote
    superseded_and_unknown
    the_leaders_own_disk
    two_changes_at_the_same_time
    two_nodes
    vote_kept_over_a_restart
    vote_lost_in_a_crash
    who_hears_a_leader_ignores_candidates
    window
}
