//! The map from ledger numbers to positions of the store.

use quorate_cluster::LedgerId;
use quorate_cluster::internals::Epochs;

#[test]
fn a_listing_reaches_back_to_a_revision_that_a_later_ledger_has_adopted() {
    let dir = tempfile::tempdir().unwrap();
    let positions = |epochs: &Epochs| [0, 1, 2, 3, 5, 6].map(|n| epochs.position(LedgerId(n)));
    let mut epochs = Epochs::open(dir.path(), false, 10).unwrap();
    for (ledger, position) in [(1, 10), (1, 20), (3, 50), (5, 70), (3, 48)] {
        epochs.note(LedgerId(ledger), position).unwrap();
    }
    let expected = [Some(0), Some(10), Some(48), Some(48), Some(70), None];
    assert_eq!(positions(&epochs), expected);
    let reopened = Epochs::open(dir.path(), true, 60).unwrap();
    assert_eq!(positions(&reopened)[3..], [Some(48), Some(60), None]);
}
