//! The repair of damaged logs.

quorate_scripts::repair_tests!(crate::cluster::RaftScript);
