//! The repair of damaged logs.

quorate_scripts::repair_tests!(crate::golden::Ensemble);
