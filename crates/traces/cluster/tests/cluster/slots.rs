//! The slot of a trace.

use quorate_cluster::slot_of;
use quorate_trace::TraceId;

#[test]
fn sequential_trace_ids_spread_over_all_slots() {
    let mut counts = [0u32; 256];
    for number in 1..=25_600u128 {
        let trace = TraceId::new(number.to_be_bytes()).expect("not zero");
        counts[usize::from(slot_of(trace))] += 1;
    }
    assert!(counts.iter().all(|count| (50..150).contains(count)));
}
