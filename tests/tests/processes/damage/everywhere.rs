//! A flipped bit in each sector of each file of a member, one at a time and each in a new cluster.
//!
//! The file `reserve`, the zeros ahead of the log and the unwritten ends of sparse files hold no data, and are left out. The cluster
//! must end complete, with one exception, which the manual lists: the store for transactions has no second copy.

use super::PROTOCOLS;
use super::filled::{Filled, flip_bit};
use quorate::protocol::storage::without_zeros_ahead;
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use std::fs::{self, File};
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::sleep;

const MEMBER: u32 = 2;

const SECTOR_BYTES: usize = 512;

/// Only sparse files and `reserve` are longer than this in a small member.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The groups of the transactions, whose records only their own member has.
const TRANSACTION_GROUPS: Range<u64> = 4..7;

/// The time within which a running member heals any group. The store for transactions takes longest, because it needs a checkpoint.
const HEALING_TIME: Duration = Duration::from_secs(22);

/// The time within which a running member reads its store for transactions.
const STORE_SCRUB_TIME: Duration = Duration::from_secs(35);

pub(super) const LOG: &str = "segments/0000000000000001.raftlog";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum While {
    Running,
    Stopped,
}

/// The written bytes of a file.
fn contents(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let file = File::open(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let mut file = file.take(FILE_BYTES_MAX);
    if file.read_to_end(&mut bytes).unwrap() as u64 == FILE_BYTES_MAX {
        let mut sectors = bytes.chunks(SECTOR_BYTES);
        let last = sectors.rposition(|sector| sector != [0; SECTOR_BYTES]);
        bytes.truncate(last.map_or(0, |last| (last + 1) * SECTOR_BYTES));
    } else if path.ends_with(LOG) {
        bytes.truncate(without_zeros_ahead(&bytes).len());
    }
    bytes
}

/// The files below `data` that hold data, relative to it.
fn files(data: &Path) -> Vec<PathBuf> {
    let (mut found, mut dirs) = (Vec::new(), vec![data.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for path in fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()) {
            if path.is_dir() {
                dirs.push(path);
            } else if !path.ends_with("reserve") && !contents(&path).is_empty() {
                found.push(path.strip_prefix(data).unwrap().to_owned());
            }
        }
    }
    // A running member may be replacing a small file. The next cluster would not have the temporary one.
    found.retain(|file| file.extension().is_none_or(|it| it != "new"));
    found.sort();
    found
}

fn is_of_store(file: &Path) -> bool {
    file.to_str().unwrap().starts_with("store-")
}

/// The group of the frame that covers `offset` of `log`, by the layout in the storage crate's `frame.rs`.
fn group_at(data: &Path, log: &[u8], offset: usize) -> Option<u64> {
    let id = &fs::read(data.join("log-id")).unwrap()[8..16];
    let has_id = |start: &usize| log.get(start + 8..start + 16) == Some(id);
    let start = (0..=offset).rfind(has_id)?;
    let length = u32::from_le_bytes(*log[start + 20..].first_chunk()?);
    let group = u64::from_le_bytes(*log[start + 40..].first_chunk()?);
    (offset < start + length as usize).then_some(group)
}

/// Flips a bit at the end of the first batches of `group` in the log of the data directory `data`.
pub(super) fn flip_in_first_batch(data: &Path, group: u64) {
    let log = contents(&data.join(LOG));
    let is_of_group = |offset: &usize| group_at(data, &log, *offset) == Some(group);
    let first = (0..log.len()).skip_while(|offset| !is_of_group(offset));
    let last = first.take_while(is_of_group).last();
    flip_bit(&data.join(LOG), last.expect("the group has a batch"), 0);
}

/// Flips a bit of one sector in a new cluster, and checks the result. Returns whether the file has a further sector.
async fn try_sector(consensus: &'static str, when: While, file: &Path, sector: usize) -> bool {
    let mut it = Filled::start(consensus).await;
    if when == While::Stopped {
        it.stop_members(&[MEMBER]).await;
    }
    let data = it.cluster.data(MEMBER);
    let bytes = contents(&data.join(file));
    // The length of the log differs a little between clusters.
    let start = (sector * SECTOR_BYTES).min((bytes.len() - 1) / SECTOR_BYTES * SECTOR_BYTES);
    let end = bytes.len().min(start + SECTOR_BYTES);
    let (offset, bit) = (rand::random_range(start..end), rand::random_range(0..8));
    println!("{when:?}: bit {bit} of byte {offset} of {}", file.display());
    let is_log = file == Path::new(LOG);
    let group = is_log.then(|| group_at(&data, &bytes, offset)).flatten();
    flip_bit(&data.join(file), offset, bit);

    if when == While::Running {
        let is_of_store = is_of_store(file);
        sleep(if is_of_store {
            STORE_SCRUB_TIME
        } else {
            HEALING_TIME
        })
        .await;
        let (code, status) = it.run("cluster status --all");
        let names_store = is_of_store && status.contains("the store for transactions is damaged");
        assert!(code == 0 || names_store, "{status}");
        it.cluster.kill_process(MEMBER);
    }
    it.start_members(&[MEMBER]);
    if is_of_store(file) && refuses_its_store(&mut it).await {
        println!("exception: the member refuses to start with its damaged store");
        fs::remove_dir_all(&data).unwrap();
        let restored = it.cluster.restore(MEMBER);
        assert!(restored.status.success(), "{restored:?}");
        it.start_members(&[MEMBER]);
        it.without_transactions = Some(MEMBER);
    } else if when == While::Stopped && group.is_some_and(|it| TRANSACTION_GROUPS.contains(&it)) {
        it.without_transactions = Some(MEMBER);
        it.assert_has_everything(MEMBER).await;
        let (_, status) = it.run("cluster status");
        match status.contains("its records were damaged, and no other member has a copy") {
            true => {
                println!("exception: the member has given up its transactions");
                it.has_given_up = Some(MEMBER);
            }
            false => it.without_transactions = None,
        }
    }
    it.assert_complete().await;
    end < bytes.len()
}

/// Waits until the member answers or exits. If it exits, it must name the store and the command that the operator needs.
async fn refuses_its_store(it: &mut Filled) -> bool {
    let starts = |log: String| log.matches("is ready").count();
    let has_advice = |log: String| {
        log.lines()
            .last()
            .is_some_and(|last| last.contains("store-") && last.contains("quorate member restore"))
    };
    let refuses = eventually("the member starts, or names its store", || async {
        let is_ready = starts(it.cluster.log(MEMBER)) > 1;
        let is_refusal = has_advice(it.cluster.log(MEMBER));
        (is_ready || is_refusal).then_some(!is_ready)
    });
    let refuses = refuses.await;
    if refuses {
        assert_eq!(it.cluster.ended(MEMBER).await.code, Some(4));
    }
    refuses
}

async fn try_every_sector(when: While) {
    for consensus in PROTOCOLS {
        let mut it = Filled::start(consensus).await;
        if when == While::Stopped {
            it.stop_members(&[MEMBER]).await;
        }
        let mut files = files(&it.cluster.data(MEMBER));
        drop(it);
        assert!(files.contains(&LOG.into()), "{files:?}");
        // The store for transactions is the same with each protocol.
        files.retain(|file| consensus == "raft" || !is_of_store(file));
        for file in files {
            for sector in 0.. {
                if !try_sector(consensus, when, &file, sector).await {
                    break;
                }
            }
        }
    }
}

#[simulated]
async fn a_sample_of_flipped_bits_ends_with_a_complete_cluster() {
    for (consensus, when, file, sector) in [
        ("raft", While::Stopped, "identity", 0),
        ("zab", While::Stopped, "consensus", 0),
        ("multi-paxos", While::Stopped, LOG, 0),
        ("zab", While::Running, LOG, 3),
    ] {
        try_sector(consensus, when, file.as_ref(), sector).await;
    }
}

#[simulated]
#[ignore = "takes minutes"]
async fn a_bit_flips_in_each_sector_of_a_stopped_member() {
    try_every_sector(While::Stopped).await;
}

#[simulated]
#[ignore = "takes minutes"]
async fn a_bit_flips_in_each_sector_of_a_running_member() {
    try_every_sector(While::Running).await;
}
