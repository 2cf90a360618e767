//! Files with a checksum.

use quorate_cluster::internals::{read, write};

#[test]
fn no_flipped_bit_changes_the_value() {
    let dir = tempfile::tempdir().unwrap();
    let (path, value) = (dir.path().join("file"), [12u64, 345]);
    write(&path, &value).unwrap();
    let bytes = std::fs::read(&path).unwrap();
    assert_eq!(serde_json::from_slice::<[u64; 2]>(&bytes).unwrap(), value);
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        std::fs::write(&path, damaged).unwrap();
        assert!(read::<[u64; 2]>(&path).is_err(), "bit {bit}");
    }
}
