//! `quorate-etcd restore`: fills a new data directory from a snapshot of etcd or of this server.

use crate::disk::{Disk, hex};
use crate::flags::Flags;
use crate::{Fatal, identity};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use quorate_etcd_core::snapshot::{self, Imported};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write, stdout};
use std::path::Path;

pub(crate) fn run(flags: &Flags) -> Result<(), Fatal> {
    let ([name], Some(dir)) = (&flags.operands[..], flags.optional("data-dir")) else {
        return Err("usage: quorate-etcd restore SNAPSHOT --data-dir DIR".into());
    };
    let (dir, bump) = (Path::new(dir), flags.number::<u32>("bump-revision")?);
    let failed = |why: Fatal| format!("cannot restore {name}: {why}");
    let mut file = File::open(name).map_err(|why| failed(why.into()))?;
    let digest = verify(&mut file, flags.is_on("skip-hash-check")?).map_err(failed)?;

    let _lock = identity::lock_directory(dir)?;
    let mut entries = fs::read_dir(dir)?.flatten();
    if entries.any(|entry| entry.file_name() != "lost+found") {
        return Err(format!("the data directory {} is not empty", dir.display()).into());
    }
    let origin = format!("{}-{bump}", hex(&digest[..8]));
    let imported = Disk::create(dir, &origin, |table| Ok(snapshot::read(file, table, bump)?));
    let Imported {
        summary,
        leases,
        accounts,
    } = imported.map_err(failed)?;
    let (keys, revision) = (summary.keys, summary.revision);
    writeln!(
        stdout(),
        "restored {keys} keys and {leases} leases at revision {revision}"
    )?;
    if accounts > 0 {
        eprintln!(
            "warning: {accounts} users and roles were left out. Every client that can connect may read and write all keys."
        );
    }
    Ok(())
}

/// Returns the SHA-256 of the database in the file. A snapshot ends with that digest, after a multiple of 512 bytes.
fn verify(file: &mut File, may_lack_digest: bool) -> Result<Vec<u8>, Fatal> {
    let (length, digest_bytes) = (file.metadata()?.len(), SHA256_OUTPUT_LEN as u64);
    let has_digest = length % 512 == digest_bytes;
    if !has_digest && !may_lack_digest {
        let advice = "For member/snap/db of a stopped etcd, use --skip-hash-check";
        return Err(format!("it has no checksum, so it may be cut off. {advice}").into());
    }
    let database = Read::by_ref(file).take(length - u64::from(has_digest) * digest_bytes);
    let mut database = BufReader::with_capacity(1 << 20, database);
    let mut digest = Context::new(&SHA256);
    while let chunk @ [_, ..] = database.fill_buf()? {
        digest.update(chunk);
        let read = chunk.len();
        database.consume(read);
    }
    let (digest, mut stored) = (digest.finish().as_ref().to_vec(), Vec::new());
    file.read_to_end(&mut stored)?;
    match has_digest && stored != digest {
        true => Err("its checksum is wrong".into()),
        false => Ok(digest),
    }
}
