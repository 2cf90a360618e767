//! The states after a power failure, and the other faults of a disk.

use crate::{SECOND, timed};
use nix::libc;
use quorate_lockstep::{Host, Simulation, intercept_reads, simulate};
use quorate_test_macros::uses_simulation;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::process::Command;
use std::thread;

fn sync(path: impl AsRef<Path>) {
    File::open(path).unwrap().sync_all().unwrap();
}

/// The files below `dir` as `name=contents`, with one letter for each sector of the contents.
fn listing(dir: &Path) -> String {
    let paths = BTreeSet::from_iter(dir.read_dir().unwrap().map(|entry| entry.unwrap().path()));
    let describe = |path: &Path| match fs::read(path) {
        Ok(bytes) => String::from_iter(bytes.chunks(512).map(|sector| match sector {
            _ if sector.iter().any(|byte| *byte != sector[0]) => '?',
            [0, ..] => '0',
            _ => char::from(sector[0]),
        })),
        Err(_) => format!("[{}]", listing(path)),
    };
    let name = |path: &Path| path.file_name().unwrap().display().to_string();
    Vec::from_iter(
        paths
            .iter()
            .map(|path| format!("{}={}", name(path), describe(path))),
    )
    .join(" ")
}

/// One sector for each letter.
fn sectors(letters: &str) -> Vec<u8> {
    Vec::from_iter(letters.bytes().flat_map(|letter| [letter; 512]))
}

/// Requires that power failures after `action` leave each of the `expected` states, and no other. The directory begins with
/// the durable file `f=aa`. Copies and real power failures must agree.
fn assert_outcomes(expected: &[&str], action: impl Fn()) {
    // The rounds after these run only while an expected state is missing. `.ci/release` runs all.
    let is_full = std::env::var("QUORATE_TEST_SCALE").is_ok_and(|scale| scale != "1");
    let rounds_min = if is_full { 300 } else { 40 };
    simulate(1, || {
        let mut seen = [BTreeSet::new(), BTreeSet::new()];
        for round in 0..300 {
            let (host, root) = (
                Host::named("a"),
                std::env::temp_dir().join(round.to_string()),
            );
            let (dir, copy) = (root.join("dir"), root.join("copy"));
            fs::create_dir_all(&dir).unwrap();
            std::env::set_current_dir(&dir).unwrap();
            fs::write("f", sectors("aa")).unwrap();
            ["f", "."].into_iter().for_each(sync);
            host.run(&action);
            let before = listing(&dir);
            match round % 2 {
                0 => host.lose_power(),
                _ => host.copy_files(&dir, &copy, true),
            }
            seen[round % 2].insert(listing([&dir, &copy][round % 2]));
            assert!(round % 2 == 0 || listing(&dir) == before);
            if round >= rounds_min && seen.iter().all(|states| states.len() >= expected.len()) {
                break;
            }
        }
        for states in seen {
            assert_eq!(
                BTreeSet::from_iter(states.iter().map(String::as_str)),
                expected.iter().copied().collect()
            );
        }
    });
}

fn write_at(sector: u64, letters: &str) -> File {
    let file = File::options().write(true).open("f").unwrap();
    file.write_all_at(&sectors(letters), 512 * sector).unwrap();
    file
}

#[uses_simulation]
#[test]
fn a_synced_write_survives() {
    assert_outcomes(&["f=abb"], || write_at(1, "bb").sync_data().unwrap());
}

#[uses_simulation]
#[test]
fn an_unsynced_write_is_lost_kept_or_torn() {
    assert_outcomes(&["f=aa", "f=ba", "f=ab", "f=bb"], || {
        drop(write_at(0, "bb"))
    });
}

#[uses_simulation]
#[test]
fn an_append_can_leave_zeros() {
    let states = ["f=aa", "f=aab", "f=aabc", "f=aa0c", "f=aab0", "f=aa00"];
    assert_outcomes(&states, || {
        let mut file = File::options().append(true).open("f").unwrap();
        file.write_all(&sectors("b")).unwrap();
        file.write_all(&sectors("c")).unwrap();
    });
}

#[uses_simulation]
#[test]
fn a_file_that_is_rewritten_in_place_can_be_empty() {
    assert_outcomes(&["f=aa", "f=", "f=0", "f=b"], || {
        fs::write("f", sectors("b")).unwrap()
    });
}

#[uses_simulation]
#[test]
fn a_sync_does_not_cover_a_write_that_is_made_while_it_runs() {
    assert_outcomes(&["f=ba", "f=bc"], || {
        let (file, host) = (write_at(0, "b"), Host::named("a"));
        host.slow_disk(SECOND / 5);
        let syncing = thread::spawn(move || file.sync_data().unwrap());
        thread::sleep(SECOND / 10);
        write_at(1, "c");
        syncing.join().unwrap();
    });
}

#[uses_simulation]
#[test]
fn a_rename_needs_a_sync_of_the_directory() {
    assert_outcomes(&["f=aa", "f=aa new=b", "f=b"], || {
        fs::write("new", sectors("b")).unwrap();
        sync("new");
        fs::rename("new", "f").unwrap();
    });
}

#[uses_simulation]
#[test]
fn a_rename_needs_a_sync_of_the_file() {
    assert_outcomes(&["f=", "f=0", "f=b"], || {
        fs::write("new", sectors("b")).unwrap();
        fs::rename("new", "f").unwrap();
        sync(".");
    });
}

#[uses_simulation]
#[test]
fn a_removal_and_a_new_directory_can_be_undone() {
    assert_outcomes(&["f=aa", "", "d=[g=b]"], || {
        fs::remove_file("f").unwrap();
        fs::create_dir("d").unwrap();
        fs::write("d/g", sectors("b")).unwrap();
        ["d/g", "d"].into_iter().for_each(sync);
    });
}

#[uses_simulation]
#[test]
fn a_failed_sync_loses_its_writes_although_the_next_one_succeeds() {
    assert_outcomes(&["f=aa"], || {
        let file = write_at(0, "b");
        Host::named("a").fail_next_sync(true);
        assert_eq!(file.sync_data().unwrap_err().raw_os_error(), Some(5));
        file.sync_data().unwrap();
        assert_eq!(fs::read("f").unwrap(), sectors("ba"));
    });
}

#[uses_simulation]
#[test]
fn a_write_repairs_a_failed_sync_only_when_it_is_durable() {
    assert_outcomes(&["f=aa", "f=ba"], || {
        Host::named("a").fail_next_sync(true);
        write_at(0, "b").sync_data().unwrap_err();
        write_at(0, "b");
    });
}

#[uses_simulation]
#[test]
fn a_synchronous_write_repairs_a_failed_sync() {
    assert_outcomes(&["f=ca"], || {
        Host::named("a").fail_next_sync(true);
        write_at(0, "b").sync_data().unwrap_err();
        let file = File::options()
            .write(true)
            .custom_flags(libc::O_DSYNC)
            .open("f");
        file.unwrap().write_all(&sectors("c")).unwrap();
    });
}

#[uses_simulation]
#[test]
fn a_synchronous_write_does_not_sync_other_pages() {
    assert_outcomes(&["f=aa000000c", "f=ba000000c"], || {
        write_at(0, "b");
        let mut options = File::options();
        let file = options.write(true).custom_flags(libc::O_DSYNC).open("f");
        file.unwrap().write_all_at(&sectors("c"), 4096).unwrap();
    });
}

#[uses_simulation]
#[test]
fn a_sync_of_the_file_system_covers_only_its_host() {
    let sync_all = || assert!(Command::new("sync").status().unwrap().success());
    assert_outcomes(&["f=ba", "f=bc"], || {
        write_at(0, "b");
        sync_all();
        write_at(1, "c");
        Host::TEST.run(sync_all);
    });
}

#[uses_simulation]
#[test]
fn corruption_does_not_sync_its_file() {
    assert_outcomes(&["f=ax", "f=bx"], || {
        write_at(0, "b");
        let path = fs::canonicalize("f").unwrap();
        assert!(Host::named("a").corrupt(&path, 512, &sectors("x")));
    });
}

#[uses_simulation]
#[test]
fn a_failed_sync_of_a_directory_leaves_its_changes_unsynced() {
    assert_outcomes(&["f=aa", "g=aa"], || {
        fs::rename("f", "g").unwrap();
        Host::named("a").fail_next_directory_sync(true);
        File::open(".").unwrap().sync_all().unwrap_err();
    });
}

#[uses_simulation]
#[test]
fn a_sync_of_the_standard_output_counts() {
    assert_outcomes(&["f=0"], || {
        // `dd` truncates the file, and moves it to descriptor 1.
        let arguments = [
            "if=/dev/zero",
            "of=f",
            "count=1",
            "conv=fsync",
            "status=none",
        ];
        assert!(
            Command::new("dd")
                .args(arguments)
                .status()
                .unwrap()
                .success()
        );
    });
}

#[uses_simulation]
#[test]
fn a_truncation_that_fails_changes_nothing() {
    assert_outcomes(&["f=aa"], || {
        let flags = libc::O_TRUNC | libc::O_DIRECTORY;
        File::options()
            .write(true)
            .custom_flags(flags)
            .open("f")
            .unwrap_err();
    });
}

#[uses_simulation]
#[test]
fn hard_links_lose_the_same_writes() {
    assert_outcomes(&["f=aa g=aa", "f=ba g=ba"], || {
        fs::hard_link("f", "g").unwrap();
        sync(".");
        write_at(0, "b");
    });
}

#[uses_simulation]
#[test]
fn a_removed_directory_can_return_with_its_files() {
    assert_outcomes(&["d=[f=aa]", "d=[]", ""], || {
        fs::create_dir("d").unwrap();
        fs::rename("f", "d/f").unwrap();
        ["d", "."].into_iter().for_each(sync);
        fs::remove_dir_all("d").unwrap();
    });
}

#[uses_simulation]
#[test]
fn a_replaced_directory_can_return() {
    assert_outcomes(&["d=[] e=[] f=aa", "e=[] f=aa"], || {
        fs::create_dir("d").and(fs::create_dir("e")).unwrap();
        sync(".");
        fs::rename("d", "e").unwrap();
    });
}

#[uses_simulation]
#[test]
fn a_copy_after_a_crash_can_still_lose_unsynced_writes() {
    simulate(1, || {
        let host = Host::named("a");
        let outcome = |round: u8| {
            let root = std::env::temp_dir().join(round.to_string());
            let [first, second, third] = ["1", "2", "3"].map(|name| root.join(name));
            fs::create_dir_all(&first).unwrap();
            host.run(|| fs::write(first.join("f"), sectors("a")).unwrap());
            sync(&first);
            host.copy_files(&first, &second, false);
            host.copy_files(&second, &third, true);
            listing(&third)
        };
        let seen = BTreeSet::from_iter((0..100).map(outcome));
        assert_eq!(Vec::from_iter(seen), ["f=", "f=0", "f=a"]);
    });
}

#[uses_simulation]
#[test]
fn power_fails_at_a_chosen_call() {
    simulate(1, || {
        let (host, dir) = (Host::named("a"), tempfile::tempdir().unwrap());
        host.lose_power_after(Some(2));
        let mut shell = Command::new("sh");
        shell.args(["-c", "for name in 1 2 3 4; do : >$name; echo $name; done"]);
        let output = host.run(|| shell.current_dir(&dir).output()).unwrap();
        assert_eq!(output.stdout, b"1\n2\n");
    });
}

#[uses_simulation]
#[test]
fn a_disk_can_be_stuck_failing_or_full() {
    simulate(1, || {
        let (host, path) = (Host::named("a"), std::env::temp_dir().join("f"));
        host.enter();
        let mut file = File::create(&path).unwrap();
        host.fail_next_write(true);
        assert_eq!(file.write(b"x").unwrap_err().raw_os_error(), Some(5));

        host.limit_disk(Some(8192));
        file.write_all(&[1; 8192]).unwrap();
        assert_eq!(file.write(b"x").unwrap_err().kind(), ErrorKind::StorageFull);
        file.write_all_at(b"x", 0).unwrap();
        fs::remove_file(&path).unwrap();
        fs::write(&path, [1; 8192]).unwrap();

        host.slow_disk(std::time::Duration::MAX);
        let syncing = thread::spawn(move || timed(|| file.sync_all().unwrap()).1);
        thread::sleep(SECOND * 61 / 2);
        host.slow_disk(SECOND);
        assert_eq!(syncing.join().unwrap(), 30);
    });
}

/// Moves this thread to a host with the durable file `f=abc`.
fn host_with_file() -> (Host, std::path::PathBuf) {
    let (host, path) = (Host::named("a"), std::env::temp_dir().join("f"));
    intercept_reads();
    host.enter();
    std::env::set_current_dir(std::env::temp_dir()).unwrap();
    fs::write(&path, sectors("abc")).unwrap();
    sync(&path);
    (host, path)
}

#[uses_simulation]
#[test]
fn a_bad_sector_fails_reads_until_it_is_written_again() {
    simulate(1, || {
        let (host, path) = host_with_file();
        assert!(host.make_unreadable(&path, 700));
        let (mut file, mut bytes) = (File::open(&path).unwrap(), [0; 2000]);
        assert_eq!(file.read(&mut bytes).unwrap(), 512);
        assert_eq!(file.read(&mut bytes).unwrap_err().raw_os_error(), Some(5));
        assert_eq!(file.read_at(&mut bytes, 500).unwrap(), 12);
        file.read_at(&mut bytes, 1023).unwrap_err();
        assert_eq!(file.read_at(&mut bytes, 1024).unwrap(), 512);
        let child = Command::new("cat").arg(&path).output().unwrap();
        assert!(!child.status.success());
        assert_eq!(Host::TEST.run(|| fs::read(&path)).unwrap(), sectors("abc"));
        write_at(1, "x");
        assert_eq!(fs::read(&path).unwrap(), sectors("axc"));
    });
}

#[uses_simulation]
#[test]
fn dropping_the_cache_undoes_the_writes_of_a_failed_sync() {
    simulate(1, || {
        let (host, path) = host_with_file();
        let file = write_at(1, "x");
        host.fail_next_sync(true);
        file.sync_data().unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), sectors("axc"));
        #[cfg(target_os = "linux")]
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        assert_eq!(fs::read(&path).unwrap(), sectors("abc"));
    });
}

#[uses_simulation]
#[test]
fn a_full_disk_shortens_writes_and_refuses_new_entries() {
    simulate(1, || {
        let (host, path) = host_with_file();
        let mut file = File::options().append(true).open(&path).unwrap();
        host.limit_disk(Some(4096));
        assert_eq!(file.write(&[1; 10_000]).unwrap(), 8192 - 1536);
        assert_eq!(
            fs::create_dir("d").unwrap_err().kind(),
            ErrorKind::StorageFull
        );
        assert_eq!(
            File::create("g").unwrap_err().kind(),
            ErrorKind::StorageFull
        );
        host.limit_disk(Some(4096));
        let parts = [IoSlice::new(&[2; 3000]); 3];
        assert_eq!(file.write_vectored(&parts).unwrap(), 4096);
        assert_eq!(parts.map(|it| it.len()), [3000; 3]);
        assert_eq!(file.metadata().unwrap().len(), 3 * 4096);
    });
}

#[uses_simulation]
#[test]
fn a_stalled_disk_blocks_reads_writes_and_renames() {
    simulate(1, || {
        let (host, path) = host_with_file();
        let file = File::open(path).unwrap();
        fs::write("g", "").unwrap();
        host.stall_disk(true);
        let threads = [
            thread::spawn(move || timed(|| file.read_at(&mut [0], 0).unwrap()).1),
            thread::spawn(|| timed(|| write_at(0, "x")).1),
            thread::spawn(|| timed(|| fs::rename("g", "h").unwrap()).1),
        ];
        thread::sleep(SECOND * 7 / 2);
        host.stall_disk(false);
        assert_eq!(threads.map(|it| it.join().unwrap()), [3; 3]);
    });
}

#[uses_simulation]
#[test]
fn syncs_have_names_by_which_they_can_be_ignored() {
    let mut simulation = Simulation::new("/bin/sh", 1);
    let script = "cd $TMPDIR; cp $0 0012.log; sync 0012.log . 0012.log .";
    simulation.arguments = vec!["-c".into(), script.into()];
    let counts = |simulation: &Simulation| format!("{:?}", simulation.run().syncs);
    assert_eq!(
        counts(&simulation),
        r#"{"entry tmp/#.log": 1, "file tmp/#.log": 1}"#
    );
    simulation.ignored_sync = Some("file tmp/#.log".to_owned());
    assert_eq!(
        counts(&simulation),
        r#"{"entry tmp/#.log": 1, "file tmp/#.log": 2}"#
    );
}
