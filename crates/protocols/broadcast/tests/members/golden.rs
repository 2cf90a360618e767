//! Scenarios of causal broadcast as scripts with their transcripts, one file each in `../scripts/`.
//!
//! The commands are those of `quorate_scripts` and of [`crate::group`].

quorate_scripts::scripts! {
    crate::group::Applications:
    an_answer_waits_for_its_question
    a_message_outlives_its_sender
    a_batch_for_a_turn
    a_crash_before_the_disk_has_it
    a_full_window_refuses
    a_lost_batch_is_asked_for
    delivered_again_until_consumed
}
