//! The commands that convert between a snapshot and the data directory of a member that does not run.

use crate::disk::Disk;
use crate::flags::Flags;
use crate::identity::Identity;
use crate::ids::GROUP;
use crate::refounding::SALVAGED;
use crate::{Fatal, identity};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use quorate::replica::SalvageError;
use quorate::stored::{Salvage, Store};
use quorate_etcd_core::snapshot::{self, Imported};
use quorate_etcd_core::{Error, View, Writer};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write, stderr, stdout};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Fills a new data directory from a snapshot of etcd or of this server.
pub(crate) fn restore(flags: &Flags) -> Result<(), Fatal> {
    let ([name], Some(dir)) = (&flags.operands[..], flags.optional("data-dir")) else {
        return Err("usage: quorate-etcd restore SNAPSHOT --data-dir DIR".into());
    };
    let bump = flags
        .optional("bump-revision")
        .map(|_| flags.number::<u32>("bump-revision"));
    let (dir, bump) = (Path::new(dir), bump.transpose()?);
    let failed = |why: Fatal| format!("cannot restore {name}: {why}");
    if Path::new(name).is_dir() {
        return Err(failed("it is a directory; see `quorate-etcd save`".into()).into());
    }
    let mut file = File::open(name).map_err(|why| failed(why.into()))?;
    let digest = verify(&mut file, flags.is_on("skip-hash-check")?).map_err(failed)?;

    identity::check_not_of_etcd(dir)?;
    let _lock = identity::lock_directory(dir)?;
    let by = bump.map_or("clock".to_owned(), |bump| bump.to_string());
    let origin = format!("{}-bumped-by-{by}", hex::encode(&digest[..8]));
    let imported = Disk::create(dir, &origin, |table| {
        let imported = snapshot::read(file, table, bump.unwrap_or(0))?;
        // All members must begin with the same table, so only their log can have the time.
        if bump.is_none() {
            let mut writer = Writer::open(table)?;
            writer.await_raise();
            writer.finish();
        }
        Ok(imported)
    });
    let Imported {
        summary,
        leases,
        users,
        roles,
    } = imported.map_err(failed)?;
    identity::guard_against_etcd(dir).or_else(warn)?;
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
    if bump.is_none() {
        let jump = "at its first start, the cluster raises the revision and compacts the history";
        writeln!(stderr(), "quorate-etcd: {jump}; see --bump-revision")?;
    }
    Ok(())
}

/// Saves a snapshot of a member's store and log. This rescues the data of a member that cannot start, for lack of a majority.
pub(crate) fn save(flags: &Flags) -> Result<(), Fatal> {
    let ([name], Some(dir)) = (&flags.operands[..], flags.optional("data-dir")) else {
        return Err("usage: quorate-etcd save SNAPSHOT --data-dir DIR".into());
    };
    if !Disk::exists(dir.as_ref()) {
        return Err(format!("{dir} is not a data directory of quorate-etcd").into());
    }
    let _lock = identity::lock_directory(dir.as_ref())?;
    if Path::new(name).exists() {
        return Err(format!("cannot save {name}: it exists").into());
    }
    identity::check_not_of_etcd(dir.as_ref()).or_else(warn)?;
    let directory = std::path::absolute(name)?.with_file_name(".");
    let scratch = tempfile::tempdir_in(&directory);
    let scratch = scratch.map_err(|why| format!("cannot save {name}: {why}"))?;
    let (mut disk, losses) = rescue(dir.as_ref(), scratch.path())?;
    losses.iter().try_for_each(warn)?;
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
        Ok(File::open(&directory)?.sync_all()?)
    };
    write().map_err(|why| format!("cannot save {name}: {why}"))?;
    let (keys, revision) = (view.summary.keys, view.summary.revision);
    writeln!(stdout(), "saved revision {revision} (keys: {keys})")?;
    match losses.is_empty() || flags.is_on("allow-incomplete")? {
        true => Ok(()),
        false => Err(format!(
            "{name} may lack acknowledged writes; --allow-incomplete accepts that"
        )
        .into()),
    }
}

/// Returns a store with the data of the member in `dir`, and the reasons why it may be incomplete. The store is a copy in
/// `scratch` if the member has a log.
fn rescue(dir: &Path, scratch: &Path) -> Result<(Disk, Vec<String>), Fatal> {
    let (log, image) = (dir.join(identity::LOG), scratch.join("image"));
    let open_image = |image: &Path| -> Result<Disk, Fatal> {
        let mut disk = Disk::open(scratch)?;
        disk.import(image)?;
        Ok(disk)
    };
    let store_alone = |why: &dyn Display| -> Result<_, Fatal> {
        let loss =
            format!("{why}. The snapshot has only the store, which may lack acknowledged writes");
        Ok((Disk::open(dir)?, vec![loss]))
    };
    // An interrupted `--force-new-cluster` may have deleted the log already.
    if dir.join(SALVAGED).exists() {
        return Ok((open_image(&dir.join(SALVAGED))?, Vec::new()));
    }
    if !log.exists() {
        // Learners have no log, and neither has a restored member before its first start.
        return match Identity::read(dir) {
            Ok(
                None
                | Some(Identity {
                    is_learner: true, ..
                }),
            ) => Ok((Disk::open(dir)?, Vec::new())),
            _ => store_alone(&format_args!("{} is missing", log.display())),
        };
    }
    let is_io = |error: &Fatal| {
        error.is::<io::Error>() || matches!(error.downcast_ref(), Some(Error::Io(_)))
    };
    match Salvage::new(&log, GROUP, dir).run(Disk::open, &image) {
        Ok(salvaged) => {
            let losses = salvaged
                .losses
                .iter()
                .map(|loss| format!("the snapshot may be incomplete: {loss}"));
            let disk = open_image(&image)?;
            fs::remove_dir_all(image)?;
            Ok((disk, losses.collect()))
        }
        // No further attempt could get more: the member has not joined yet, or was waiting for an image.
        Err(why @ SalvageError::Nothing { .. }) => store_alone(&why),
        Err(SalvageError::Store(why)) if !is_io(&why) => store_alone(&format_args!(
            "the log cannot be applied to the store: {why}"
        )),
        Err(why) => Err(format!(
            "{why}. If that cannot be fixed, move {} aside to save the store alone",
            log.display()
        )
        .into()),
    }
}

fn warn(warning: impl Display) -> io::Result<()> {
    writeln!(stderr(), "quorate-etcd: warning: {warning}")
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
