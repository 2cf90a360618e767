//! Golden tests of causal broadcast. Each file in `../scripts/` has the commands of one scenario and their expected
//! output.
//!
//! A script can use the general commands of `quorate_scripts`, and the broadcast commands listed in [`crate::group`].

quorate_scripts::scripts! {
    crate::group::Applications:
    an_answer_waits_for_its_question
    a_peer_relays_the_message_of_a_crashed_sender
    broadcasts_of_one_turn_share_a_batch
    a_crash_loses_an_unsynced_batch
    a_full_window_refuses_broadcasts
    a_lost_batch_is_requested_again
    unconsumed_messages_are_redelivered
}
