//! The names of the archive's objects.
//!
//! The partition of a service has its name in UTF-8, with ASCII characters other than letters, digits, `-`, `_` and `.`
//! in percent-encoding. A name of more than 240 bytes is cut, and ends in a checksum.

use std::fmt::Write;
use std::io;
use std::path::Path;

use chrono::DateTime;

/// The file in an archive's directory that has the random id of its writer.
const WRITER_FILE: &str = "writer";

/// The longest value of a partition. File systems allow 255 bytes for a name.
const VALUE_BYTES_MAX: usize = 240;
/// The length of the hyphen and the checksum at the end of a value that was cut.
const CHECKSUM_BYTES: usize = 9;

/// How the files of an archive are arranged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Layout {
    /// `date=…/hour=…/FILE`, for one writer.
    #[default]
    Single,
    /// `date=…/hour=…/FILE`, for any number of writers.
    Shared,
    /// `date=…/hour=…/service=…/FILE`, for any number of writers.
    SharedByService,
}

/// A layout, as one writer uses it.
#[derive(Clone, Debug)]
pub(crate) struct Naming {
    /// The beginning of all file names, which no other writer has.
    writer: String,
    pub(crate) is_by_service: bool,
}

impl Naming {
    /// Reads the id of the writer from its directory, or chooses one.
    pub(crate) fn open(dir: &Path, layout: Layout) -> io::Result<Self> {
        let is_by_service = layout == Layout::SharedByService;
        let path = dir.join(WRITER_FILE);
        let saved = std::fs::read_to_string(&path).ok();
        let saved = saved.and_then(|text| u64::from_str_radix(text.trim(), 16).ok());
        let writer = match (layout, saved) {
            (Layout::Single, _) => String::new(),
            (_, Some(id)) => format!("{id:016x}-"),
            (_, None) => {
                if is_by_service && dir.join("queue").exists() {
                    tracing::warn!(
                        "the archive is now partitioned by service too, so readers need the pattern */*/*/*.parquet; \
                         set cluster.archive_by_service = false on all nodes to keep the earlier layout"
                    );
                }
                let id = format!("{:016x}", rand::random::<u64>());
                quorate_process::disk::replace(&path, id.as_bytes())?;
                id + "-"
            }
        };
        Ok(Naming {
            writer,
            is_by_service,
        })
    }

    /// The path of a file. `service` is the result of [`service_value`], and `stem` is unique for this writer.
    pub(crate) fn path(&self, sealed_at_ms: u64, service: &str, stem: &str) -> String {
        let (hour, writer) = (hour_partition(sealed_at_ms), &self.writer);
        if !self.is_by_service {
            return format!("{hour}/{writer}{stem}.parquet");
        }
        // Services that differ only in case share a directory on some file systems.
        let checksum = checksum(service);
        format!("{hour}/service={service}/{writer}{stem}-{checksum}.parquet")
    }
}

/// The directory of an hour, as Hive names it.
pub(crate) fn hour_partition(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok();
    let time = time.and_then(DateTime::from_timestamp_millis);
    let time = time.unwrap_or_default();
    time.format("date=%Y-%m-%d/hour=%H").to_string()
}

/// A service's name as the value of a partition.
///
/// Only ASCII is percent-encoded, as in Hive: Spark decodes each escape to a character of its own. Readers prefer the partition to
/// the column of the same name, so a name that is too long ends in a checksum, which keeps it apart from others.
pub(crate) fn service_value(service: &str) -> String {
    if service.is_empty() {
        return "__HIVE_DEFAULT_PARTITION__".to_owned();
    }
    // DuckDB would read this name as a missing value.
    let is_null = service.eq_ignore_ascii_case("null");
    let (mut value, mut cut) = (String::new(), 0);
    for character in service.chars() {
        let is_plain = character.is_ascii_alphanumeric() || "-_.".contains(character);
        if !character.is_ascii() || (is_plain && !is_null) {
            value.push(character);
        } else {
            // Writing to a string does not fail.
            let _ = write!(value, "%{:02X}", u32::from(character));
        }
        if value.len() + CHECKSUM_BYTES <= VALUE_BYTES_MAX {
            cut = value.len();
        } else if value.len() > VALUE_BYTES_MAX {
            return format!("{}-{}", &value[..cut], checksum(service));
        }
    }
    value
}

fn checksum(text: &str) -> String {
    let mut checksum = flate2::Crc::new();
    checksum.update(text.as_bytes());
    format!("{:08x}", checksum.sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_name_cannot_leave_its_directory_or_exceed_a_file_name() {
        assert_eq!(service_value("cart-v1.2_a"), "cart-v1.2_a");
        assert_eq!(service_value("../a=b %é"), "..%2Fa%3Db%20%25é");
        assert_eq!(service_value("Null"), "%4E%75%6C%6C");
        assert_eq!(service_value(&"服".repeat(80)), "服".repeat(80));
        let [one, other] = ["a", "b"].map(|end| service_value(&("服".repeat(80) + end)));
        assert!(one != other && one.starts_with(&"服".repeat(77)));
        assert_eq!(one.len(), VALUE_BYTES_MAX);
    }
}
