//! The commands that convert between a snapshot and the data directory of a member that does not run.

use crate::disk::{Disk, hex};
use crate::flags::Flags;
use crate::{Fatal, identity};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use quorate::stored::Store;
use quorate_etcd_core::View;
use quorate_etcd_core::snapshot::{self, Imported};
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Seek, Write, stdout};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Fills a new data directory from a snapshot of etcd or of this server.
pub(crate) fn restore(flags: &Flags) -> Result<(), Fatal> {
    let ([name], Some(dir)) = (&flags.operands[..], flags.optional("data-dir")) else {
        return Err("usage: quorate-etcd restore SNAPSHOT --data-dir DIR".into());
    };
    let (dir, bump) = (Path::new(dir), flags.number::<u32>("bump-revision")?);
    let failed = |why: Fatal| format!("cannot restore {name}: {why}");
    if Path::new(name).is_dir() {
        return Err(failed("it is a directory; see `quorate-etcd save`".into()).into());
    }
    let mut file = File::open(name).map_err(|why| failed(why.into()))?;
    let digest = verify(&mut file, flags.is_on("skip-hash-check")?).map_err(failed)?;

    let _lock = identity::lock_directory(dir)?;
    let origin = format!("{}-bumped-by-{bump}", hex(&digest[..8]));
    let imported = Disk::create(dir, &origin, |table| Ok(snapshot::read(file, table, bump)?));
    let Imported {
        summary,
        leases,
        users,
        roles,
    } = imported.map_err(failed)?;
    let (keys, revision) = (summary.keys, summary.revision);
    writeln!(
        stdout(),
        "restored revision {revision} (keys: {keys}, leases: {leases})"
    )?;
    if users + roles > 0 {
        writeln!(
            stdout(),
            "restored the accounts (users: {users}, roles: {roles})"
        )?;
    }
    Ok(())
}

/// Saves a snapshot of a member's store. This rescues the data of a member that cannot start, for lack of a majority.
pub(crate) fn save(flags: &Flags) -> Result<(), Fatal> {
    let ([name], Some(dir)) = (&flags.operands[..], flags.optional("data-dir")) else {
        return Err("usage: quorate-etcd save SNAPSHOT --data-dir DIR".into());
    };
    if !Disk::exists(dir.as_ref()) {
        return Err(format!("{dir} is not a data directory of quorate-etcd").into());
    }
    let _lock = identity::lock_directory(dir.as_ref())?;
    let mut disk = Disk::open(dir.as_ref())?;
    let reader = disk.reader()?;
    let view = View::open(&reader)?;
    let write = || -> Result<(), Fatal> {
        let mut options = File::options();
        let options = options.read(true).write(true).create_new(true).mode(0o600);
        let file = snapshot::write(&view, BufWriter::new(options.open(name)?))?;
        let mut file = file.into_inner()?;
        file.rewind()?;
        let digest = verify(&mut file, true)?;
        file.write_all(&digest)?;
        file.sync_all()?;
        let directory = std::path::absolute(name)?.with_file_name(".");
        Ok(File::open(directory)?.sync_all()?)
    };
    write().map_err(|why| format!("cannot save {name}: {why}"))?;
    let (keys, revision) = (view.summary.keys, view.summary.revision);
    Ok(writeln!(
        stdout(),
        "saved revision {revision} (keys: {keys})"
    )?)
}

/// Returns the SHA-256 of the database in the file. A snapshot ends with that digest, after a multiple of 512 bytes.
fn verify(file: &mut File, may_lack_digest: bool) -> Result<Vec<u8>, Fatal> {
    let (length, digest_bytes) = (file.metadata()?.len(), SHA256_OUTPUT_LEN as u64);
    let has_digest = length % 512 == digest_bytes;
    if !has_digest && !may_lack_digest {
        let advice = "For member/snap/db of a stopped etcd, use --skip-hash-check";
        return Err(
            format!("it has no checksum, so it is cut off or is not a snapshot. {advice}").into(),
        );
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
