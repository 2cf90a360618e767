//! Macros that run a test on several consensus protocols. The parent of the test's module defines the three protocols.

/// Declares a module that runs the test function `$name` on each protocol. `or_real_time` may follow the name.
macro_rules! on_each_protocol {
    ($name:ident $(, $fallback:ident)?) => {
        mod $name {
            #[quorate_test_macros::simulated(flavor = "current_thread" $(, $fallback)?)]
            async fn raft() {
                super::$name(super::super::RAFT).await;
            }

            #[quorate_test_macros::simulated(flavor = "current_thread" $(, $fallback)?)]
            async fn multi_paxos() {
                super::$name(super::super::MULTI_PAXOS).await;
            }

            #[quorate_test_macros::simulated(flavor = "current_thread" $(, $fallback)?)]
            async fn zab() {
                super::$name(super::super::ZAB).await;
            }
        }
    };
}

/// As `on_each_protocol`, for a test of code that all protocols share. Only Raft is run by default.
macro_rules! on_any_protocol {
    ($name:ident $(, $fallback:ident)?) => {
        mod $name {
            #[quorate_test_macros::simulated(flavor = "current_thread" $(, $fallback)?)]
            async fn raft() {
                super::$name(super::super::RAFT).await;
            }

            #[quorate_test_macros::simulated(flavor = "current_thread" $(, $fallback)?)]
            #[ignore = "repeats a scenario; .ci/release runs it"]
            async fn matrix_multi_paxos() {
                super::$name(super::super::MULTI_PAXOS).await;
            }

            #[quorate_test_macros::simulated(flavor = "current_thread" $(, $fallback)?)]
            #[ignore = "repeats a scenario; .ci/release runs it"]
            async fn matrix_zab() {
                super::$name(super::super::ZAB).await;
            }
        }
    };
}
