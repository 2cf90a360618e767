//! Compaction while the replica writes, merges and purges.

use super::*;
use proptest::prelude::*;

/// Makes one of the steps that can come between two records of a compaction.
fn act(net: &mut Network, (action, id, key): (u8, u32, u8)) {
    match action {
        0..3 => drop(net.put(id, &key.to_string(), "v", 0)),
        3 => net.delete(id, &LWW, &key.to_string(), 0),
        4 => net.fire(id, Timer::Round),
        5 => net.fire(id, Timer::Push),
        6 if key == 0 => net.set_members(id, &[id]),
        6 => net.set_members(id, &[1, 2, 3]),
        _ => (0..=key).for_each(|_| _ = net.deliver()),
    }
}

fn steps(count: usize) -> impl Strategy<Value = Vec<(u8, u32, u8)>> {
    prop::collection::vec((0..12u8, 1..=3u32, 0..5u8), 0..count)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn the_log_restores_the_state_with_and_without_the_released_records(
        before in steps(60),
        between in prop::collection::vec(steps(8), 8),
    ) {
        let mut net = Network::with(3, |config| config.part_bytes = 1);
        before.into_iter().for_each(|step| act(&mut net, step));
        let start = net.replica(1).log.len();
        let (mut between, mut last) = (between.into_iter(), None);
        loop {
            let replica = net.replica(1);
            let records = replica.machine.compact(&replica.config, last.as_ref());
            let Some(record) = records.last() else { break };
            last = Some(record.clone());
            replica.log.extend(records.iter().map(|record| from_slice::<Record>(&to_vec(record)).unwrap()));
            // A crash can leave a compaction incomplete.
            prop_assert_eq!(&replayed(&replica.log), replica.machine.store());
            between.next().into_iter().flatten().for_each(|step| act(&mut net, step));
        }
        let replica = net.replica(1);
        prop_assert_eq!(&replayed(&replica.log[start..]), replica.machine.store());
    }
}
