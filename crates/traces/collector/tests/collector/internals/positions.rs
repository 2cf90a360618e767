//! How much of the log may be released.

use quorate_collector::internals::Positions;

#[test]
fn only_what_has_no_gap_before_it_is_settled() {
    let positions = Positions::new();
    positions.begin(5);
    assert_eq!(positions.settled(), 4);
    let [fifth, sixth, seventh] = [5, 6, 7].map(|number| positions.ticket(number, 0));
    drop(sixth);
    assert_eq!(positions.settled(), 4);
    drop(fifth);
    assert_eq!(positions.settled(), 6);
    drop(seventh);
    assert_eq!(positions.settled(), 7);
}
