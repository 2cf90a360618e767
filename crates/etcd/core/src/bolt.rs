//! The file format of bbolt, etcd's database, as far as snapshots need it: reading and writing whole buckets in order.
//!
//! A file is an array of pages. The first two are *meta* pages, of which the newer valid one names the root of a B+ tree.
//! That tree maps the name of each bucket to the root of the bucket's own tree. Numbers are little-endian.
//!
//! | part | fields |
//! |---|---|
//! | page header | id (8 bytes), kind (2), elements (2), further pages that belong to it (4) |
//! | element of a branch | offset from the element to its key (4), key length (4), child page (8) |
//! | element of a leaf | flags (4), offset (4), key length (4), value length (4) |
//! | bucket | root page (8), sequence (8); with root 0, its only leaf follows |
//! | meta | magic (4), version (4), page size (4), flags (4), root bucket (16), free list (8), pages (8), transaction (8), checksum (8) |

use crate::{Error, Result};
use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom, Write};

const MAGIC: u64 = 0xED0C_DAED;
const VERSION: u64 = 2;
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;
const IS_BUCKET: u32 = 0x01;
/// The length of a page header, of an element, and of a bucket.
const HEADER_BYTES: usize = 16;
const DEPTH_MAX: usize = 32;

/// The page size of written files.
const PAGE_BYTES: usize = 4096;
/// A leaf is written once it has this length. Longer leaves waste less of their last page.
const LEAF_BYTES: usize = 4 * PAGE_BYTES;
const CHILDREN_MAX: usize = 100;

fn part(bytes: &[u8], at: usize, length: usize) -> Result<&[u8]> {
    let part = bytes.get(at..).and_then(|rest| rest.get(..length));
    part.ok_or(Error::Damaged("an element lies outside its page"))
}

fn number(bytes: &[u8], at: usize, length: usize) -> Result<u64> {
    let digits = part(bytes, at, length)?.iter().rev();
    Ok(digits.fold(0, |sum, digit| sum << 8 | u64::from(*digit)))
}

/// FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

struct Meta {
    page_bytes: u64,
    root: u64,
    transaction: u64,
}

impl Meta {
    fn read(file: &mut (impl Read + Seek), at: u64) -> Option<Meta> {
        let mut page = [0; HEADER_BYTES + 64];
        file.seek(SeekFrom::Start(at)).ok()?;
        file.read_exact(&mut page).ok()?;
        let meta = &page[HEADER_BYTES..];
        let field = |at, length| number(meta, at, length).ok();
        let is_valid = (field(0, 4)?, field(4, 4)?) == (MAGIC, VERSION)
            && field(8, 4)? >= 512
            && field(56, 8)? == checksum(&meta[..56]);
        is_valid.then_some(Meta {
            page_bytes: field(8, 4)?,
            root: field(16, 8)?,
            transaction: field(48, 8)?,
        })
    }
}

type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<()>;

/// Reads a file that may be damaged in any way, in time and memory proportional to its length.
pub struct Reader<F> {
    file: F,
    page_bytes: u64,
    file_bytes: u64,
    /// The bytes that the present walk may still read. A tree with a cycle or a shared page runs out of them.
    budget_bytes: u64,
    buckets: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl<F: Read + Seek> Reader<F> {
    pub fn open(mut file: F) -> Result<Self> {
        let file_bytes = file.seek(SeekFrom::End(0))?;
        let first = Meta::read(&mut file, 0);
        let second_at = first.as_ref().map_or(PAGE_BYTES as u64, |it| it.page_bytes);
        let metas = first.into_iter().chain(Meta::read(&mut file, second_at));
        let meta = metas.max_by_key(|meta| meta.transaction);
        let meta = meta.ok_or(Error::Damaged("it does not begin like a snapshot of etcd"))?;
        let mut reader = Reader {
            file,
            page_bytes: meta.page_bytes,
            file_bytes,
            budget_bytes: file_bytes,
            buckets: BTreeMap::new(),
        };
        let (root, mut buckets) = (reader.page(meta.root)?, BTreeMap::new());
        reader.walk(&root, 0, &mut |name, bucket| {
            buckets.insert(name.to_vec(), bucket.to_vec());
            Ok(())
        })?;
        Ok(Reader { buckets, ..reader })
    }

    pub fn has(&self, bucket: &str) -> bool {
        self.buckets.contains_key(bucket.as_bytes())
    }

    /// Visits the keys and values of a bucket. A missing bucket counts as empty.
    pub fn each(&mut self, bucket: &str, visit: Visit<'_>) -> Result<()> {
        let Some(bucket) = self.buckets.get(bucket.as_bytes()) else {
            return Ok(());
        };
        self.budget_bytes = self.file_bytes;
        let root = match number(bucket, 0, 8)? {
            0 => bucket.get(HEADER_BYTES..).unwrap_or_default().to_vec(),
            id => self.page(id)?,
        };
        self.walk(&root, 0, visit)
    }

    fn page(&mut self, id: u64) -> Result<Vec<u8>> {
        const OUTSIDE: Error = Error::Damaged("a page lies outside the file");
        let rest = (self.file_bytes).saturating_sub(id.saturating_mul(self.page_bytes));
        if rest < self.page_bytes {
            return Err(OUTSIDE);
        }
        let mut page = vec![0; HEADER_BYTES];
        self.file.seek(SeekFrom::Start(id * self.page_bytes))?;
        self.file.read_exact(&mut page)?;
        if number(&page, 0, 8)? != id {
            return Err(Error::Damaged("a page has the wrong number"));
        }
        let length = (number(&page, 12, 4)? + 1) * self.page_bytes;
        if length > rest {
            return Err(OUTSIDE);
        }
        let left = self.budget_bytes.checked_sub(length);
        self.budget_bytes = left.ok_or(Error::Damaged("a page is used twice"))?;
        page.resize(length as usize, 0);
        self.file.read_exact(&mut page[HEADER_BYTES..])?;
        Ok(page)
    }

    fn walk(&mut self, page: &[u8], depth: usize, visit: Visit<'_>) -> Result<()> {
        let (kind, count) = (number(page, 8, 2)? as u16, number(page, 10, 2)? as usize);
        if depth > DEPTH_MAX || (kind != BRANCH && kind != LEAF) {
            return Err(Error::Damaged("the pages do not form a tree"));
        }
        let mut used_up_to = 0;
        for at in (1..=count).map(|element| element * HEADER_BYTES) {
            if kind == BRANCH {
                let child = self.page(number(page, at + 8, 8)?)?;
                self.walk(&child, depth + 1, visit)?;
                continue;
            }
            let field = |offset| number(page, at + offset, 4).map(|it| it as usize);
            let start = at + field(4)?;
            let key = part(page, start, field(8)?)?;
            let value = part(page, start + key.len(), field(12)?)?;
            if start < used_up_to {
                return Err(Error::Damaged("two elements overlap"));
            }
            used_up_to = start + key.len() + value.len();
            visit(key, value)?;
        }
        Ok(())
    }
}

/// The first key below a page, and the page's id.
type Child = (Vec<u8>, u64);

/// Writes a file, one bucket after the other. Keys must be given in ascending order.
pub struct Writer<F> {
    file: F,
    next_page: u64,
    /// The entries of the next leaf, and their length.
    entries: Vec<(Vec<u8>, Vec<u8>)>,
    entries_bytes: usize,
    /// The written leaves of the present bucket.
    leaves: Vec<Child>,
    roots: BTreeMap<&'static str, u64>,
}

impl<F: Write + Seek> Writer<F> {
    pub fn new(mut file: F) -> Result<Self> {
        file.write_all(&[0; 2 * PAGE_BYTES])?;
        Ok(Writer {
            file,
            next_page: 2,
            entries: Vec::new(),
            entries_bytes: 0,
            leaves: Vec::new(),
            roots: BTreeMap::new(),
        })
    }

    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        if self.entries_bytes >= LEAF_BYTES {
            self.write_leaf(0)?;
        }
        self.entries.push((key.to_vec(), value.to_vec()));
        self.entries_bytes += HEADER_BYTES + key.len() + value.len();
        Ok(())
    }

    /// Makes a bucket of the entries since the last one.
    pub fn end_bucket(&mut self, name: &'static str) -> Result<()> {
        self.write_leaf(0)?;
        let mut level = std::mem::take(&mut self.leaves);
        while level.len() > 1 {
            let (mut parents, mut rest) = (Vec::new(), &level[..]);
            // The children are spread evenly, because bbolt requires two in each branch.
            for left in (1..=level.len().div_ceil(CHILDREN_MAX)).rev() {
                let children;
                (children, rest) = rest.split_at(rest.len() / left);
                parents.push((children[0].0.clone(), self.write_branch(children)?));
            }
            level = parents;
        }
        self.roots.insert(name, level[0].1);
        Ok(())
    }

    pub fn finish(mut self) -> Result<F> {
        let bucket = |root: u64| [root.to_le_bytes(), [0; 8]].concat();
        let roots = self.roots.iter();
        self.entries =
            (roots.map(|(name, root)| (name.as_bytes().to_vec(), bucket(*root)))).collect();
        let root = self.write_leaf(IS_BUCKET)?;
        let free_list = self.write_page(FREE_LIST, 0, &[])?;
        let pages = std::mem::take(&mut self.next_page);
        self.file.rewind()?;
        for transaction in 0..2 {
            let start = [MAGIC | VERSION << 32, PAGE_BYTES as u64, root, 0];
            let words = start.into_iter().chain([free_list, pages, transaction]);
            let mut meta: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
            meta.extend(checksum(&meta).to_le_bytes());
            self.write_page(META, 0, &meta)?;
        }
        self.file.flush()?;
        Ok(self.file)
    }

    fn write_leaf(&mut self, flags: u32) -> Result<u64> {
        let entries = std::mem::take(&mut self.entries);
        let (mut elements, mut data) = (Vec::new(), Vec::<u8>::new());
        for (done, (key, value)) in entries.iter().enumerate() {
            let offset = (entries.len() - done) * HEADER_BYTES + data.len();
            let fields = [flags, offset as u32, key.len() as u32, value.len() as u32];
            elements.extend(fields.into_iter().flat_map(u32::to_le_bytes));
            data.extend_from_slice(key);
            data.extend_from_slice(value);
        }
        let id = self.write_page(LEAF, entries.len(), &[elements, data].concat())?;
        let first = entries.into_iter().next().unwrap_or_default();
        self.leaves.push((first.0, id));
        self.entries_bytes = 0;
        Ok(id)
    }

    fn write_branch(&mut self, children: &[Child]) -> Result<u64> {
        let (mut elements, mut data) = (Vec::new(), Vec::<u8>::new());
        for (done, (key, child)) in children.iter().enumerate() {
            let offset = (children.len() - done) * HEADER_BYTES + data.len();
            elements.extend((offset as u32).to_le_bytes());
            elements.extend((key.len() as u32).to_le_bytes());
            elements.extend(child.to_le_bytes());
            data.extend_from_slice(key);
        }
        self.write_page(BRANCH, children.len(), &[elements, data].concat())
    }

    fn write_page(&mut self, kind: u16, count: usize, body: &[u8]) -> Result<u64> {
        let (id, pages) = (
            self.next_page,
            (HEADER_BYTES + body.len()).div_ceil(PAGE_BYTES),
        );
        let mut page = id.to_le_bytes().to_vec();
        page.extend(kind.to_le_bytes());
        page.extend((count as u16).to_le_bytes());
        page.extend((pages as u32 - 1).to_le_bytes());
        page.extend_from_slice(body);
        page.resize(pages * PAGE_BYTES, 0);
        self.file.write_all(&page)?;
        self.next_page += pages as u64;
        Ok(id)
    }
}
