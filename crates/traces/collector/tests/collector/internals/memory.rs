//! How the memory is divided.

use bytesize::ByteSize;
use quorate_collector::Settings;
use quorate_collector::internals::{Budget, admission_bytes, share_of};

#[test]
fn open_traces_get_a_quarter() {
    assert_eq!(share_of(Some(512 << 20)), ByteSize::mib(128));
    assert_eq!(share_of(Some(16 << 30)), ByteSize::gib(1));
    assert_eq!(share_of(Some(100 << 20)), ByteSize::mib(64));
    assert_eq!(share_of(None), ByteSize::gib(1));
}

#[test]
fn queries_get_what_the_other_parts_leave_of_the_limit() {
    let mib = |limit: u64, open_traces, is_node| {
        let mut config = Settings::default();
        config.assembly.memory = ByteSize::mib(open_traces);
        let budget = Budget::within(Some(limit << 20), &config, is_node);
        [budget.requests, budget.cache, budget.queries].map(|bytes| bytes >> 20)
    };
    assert_eq!(mib(512, 128, false), [64, 8, 120]);
    assert_eq!(mib(512, 128, true), [32, 8, 64]);
    assert_eq!(mib(16_384, 128, false), [64, 8, 120]);
    assert_eq!(mib(2_048, 1_024, false), [256, 64, 464]);
    assert_eq!(mib(4_096, 1_024, false), [256, 64, 2_512]);
    assert_eq!(mib(4_096, 1_024, true), [256, 64, 1_968]);
    assert_eq!(mib(256, 64, false), [32, 4, 64]);
}

#[test]
fn a_backlog_gets_half_of_a_large_memory() {
    let mib = |behind_ms| [128, 768, 4096].map(|mib| admission_bytes(mib << 20, behind_ms) >> 20);
    assert_eq!(mib(100), [128, 768, 4096]);
    assert_eq!(mib(1000), [128, 512, 2048]);
}
