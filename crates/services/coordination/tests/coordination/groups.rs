//! Reading the table of processes.

use quorate_coordination::internals::{Process, parse_stat};

#[test]
fn a_zombie_has_no_running_threads_and_any_name() {
    let stat = |threads| format!("9 (a) S (b) Z 1 7 5 0 -1 0 0 0 0 0 0 0 0 0 20 0 {threads} 0");
    let process = |is_zombie| Process {
        id: 9,
        parent: 1,
        group: 7,
        session: 5,
        is_zombie,
    };
    assert_eq!(parse_stat(9, &stat(1)), Some(process(true)));
    assert_eq!(parse_stat(9, &stat(2)), Some(process(false)));
}
