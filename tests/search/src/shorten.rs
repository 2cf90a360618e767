//! Finds a short list of faults with which a run still fails.

/// Removes groups of faults, and then single ones, as long as `still_fails` holds for the rest. Calls it at most `runs`
/// times. This is the complement step of delta debugging (Zeller and Hildebrandt, 2002).
///
/// A removal changes the timing of everything after it, so the result may contain faults that only set the timing.
pub(crate) fn shorten(
    mut faults: Vec<u32>,
    mut runs: usize,
    mut still_fails: impl FnMut(&[u32]) -> bool,
) -> Vec<u32> {
    let mut group = faults.len();
    while group > 0 {
        group = group.div_ceil(2);
        let mut start = 0;
        while start < faults.len() && runs > 0 {
            runs -= 1;
            let end = faults.len().min(start + group);
            let rest = [&faults[..start], &faults[end..]].concat();
            match still_fails(&rest) {
                true => faults = rest,
                false => start = end,
            }
        }
        if group == 1 {
            break;
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_faults_remain() {
        for needed in [&[][..], &[1], &[13], &[2, 7, 8]] {
            let fails = |faults: &[u32]| needed.iter().all(|it| faults.contains(it));
            assert_eq!(shorten((1..=13).collect(), 100, fails), needed);
        }
    }

    #[test]
    fn effort_is_bounded() {
        let mut runs = 0;
        let faults = shorten((1..=13).collect(), 5, |_| {
            runs += 1;
            false
        });
        assert_eq!((runs, faults.len()), (5, 13));
    }
}
