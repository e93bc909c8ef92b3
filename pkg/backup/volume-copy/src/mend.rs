//! Makes the index list exactly the blobs that the packs have. The next copy then stores lost chunks again, and so also
//! heals the older copies that share them.
//!
//! A run may stop after any step: the next one drops the entry of a removed pack, and finds a pack without an entry.

use std::collections::{HashMap, HashSet};

use volume_api::files::FileKind;

use crate::error::{Error, Result, name_some};
use crate::meter::Meter;
use crate::pack::{INDEX_BLOBS_MAX, IndexDocument, PackEntry};
use crate::raw::RawRepository;
use crate::share::CheckedShare;

#[derive(Default)]
pub(crate) struct MendReport {
    /// The files that were damaged or missing.
    damaged: Vec<String>,
    /// The first pack that could not be read back. It may be intact, so it stays.
    pub unread: Option<Error>,
}

impl MendReport {
    fn add(&mut self, kind: FileKind, id: &str) {
        self.damaged.push(format!("{}/{id:.8}", kind.directory()));
    }

    pub fn warning(&self) -> Option<String> {
        let text = || format!("the repository had damaged or missing files: {}", name_some(&self.damaged));
        (!self.damaged.is_empty()).then(text)
    }
}

/// Reads all small files, all trees and a share of the data back, and replaces the damaged files by their intact parts.
pub(crate) fn mend(raw: &RawRepository, share: CheckedShare, meter: &Meter) -> Result<MendReport> {
    meter.begin("checking the stored data", 0);
    let mut report = IndexMender::run(raw, Some(share), meter)?;

    for kind in [FileKind::Snapshot, FileKind::Key] {
        for id in raw.list(kind)?.keys() {
            if raw.read_if_damaged(kind, id)?.is_some() {
                raw.remove(kind, id)?;
                report.add(kind, id);
            }
        }
    }
    Ok(report)
}

/// Returns the repository with an index that is mended only in memory.
pub(crate) fn for_reading(raw: &RawRepository) -> Result<RawRepository> {
    let shadowed = raw.shadowing(FileKind::Index);
    IndexMender::run(&shadowed, None, &Meter::default())?;
    Ok(shadowed)
}

/// Whether there are packs, and each one in the index has its size. It reads no pack.
pub(crate) fn has_all_packs(raw: &RawRepository) -> Result<bool> {
    let indexes = raw.list(FileKind::Index)?;
    let sizes = raw.list(FileKind::Pack)?;
    for id in indexes.keys() {
        // A restore does without a damaged index.
        let index: IndexDocument = raw.read(FileKind::Index, id)?.and_then(|it| raw.parse(&it)).unwrap_or_default();
        if index.packs.iter().any(|pack| sizes.get(&pack.id) != Some(&pack.expected_size())) {
            return Ok(false);
        }
    }
    Ok(!sizes.is_empty())
}

struct IndexMender<'a> {
    raw: &'a RawRepository,
    /// `None` reads no pack back, and changes none.
    share: Option<CheckedShare>,
    meter: &'a Meter,
    sizes: HashMap<String, u64>,
    indexed: HashSet<String>,
    report: MendReport,
}

impl<'a> IndexMender<'a> {
    fn run(raw: &'a RawRepository, share: Option<CheckedShare>, meter: &'a Meter) -> Result<MendReport> {
        // Another writer stores a pack before its entry, so in this order no new pack seems to be missing.
        let indexes = raw.list(FileKind::Index)?;
        let sizes = raw.list(FileKind::Pack)?;
        let share = share.map(|share| share.of_bytes(sizes.values().sum()));
        let mut mender = Self { raw, share, meter, sizes, indexed: HashSet::new(), report: MendReport::default() };

        for id in indexes.keys() {
            mender.mend_index(id)?;
        }
        mender.index_other_packs()?;
        Ok(mender.report)
    }

    fn mend_index(&mut self, id: &str) -> Result<()> {
        let Some(contents) = self.raw.read(FileKind::Index, id)? else { return Ok(()) };
        let Some(mut index) = self.raw.parse::<IndexDocument>(&contents) else {
            self.report.add(FileKind::Index, id);
            return self.raw.remove(FileKind::Index, id);
        };

        let known_damage = self.report.damaged.len();
        self.indexed.extend(index.packs.iter().chain(&index.packs_to_delete).map(|pack| pack.id.clone()));
        for pack in std::mem::take(&mut index.packs) {
            index.packs.extend(self.intact_part(pack)?);
        }

        let marked = index.packs_to_delete.len();
        index.packs_to_delete.retain(|pack| self.sizes.get(&pack.id) == Some(&pack.expected_size()));
        if self.report.damaged.len() > known_damage || index.packs_to_delete.len() < marked {
            self.write_index(&index)?;
            self.raw.remove(FileKind::Index, id)?;
        }
        Ok(())
    }

    /// Their index file was lost, or their copy was interrupted.
    fn index_other_packs(&mut self) -> Result<()> {
        let mut others = self.sizes.clone();
        others.retain(|id, _| !self.indexed.contains(id));

        let mut index = IndexDocument::default();
        for (id, size) in others {
            let Some(pack) = PackEntry::read(self.raw, &id, size)? else { continue };
            index.packs.extend(self.intact_part(pack)?);
            if index.packs.iter().map(|pack| pack.blobs.len()).sum::<usize>() > INDEX_BLOBS_MAX {
                self.write_index(&std::mem::take(&mut index))?;
            }
        }
        self.write_index(&index)
    }

    fn write_index(&self, index: &IndexDocument) -> Result<()> {
        if index.packs.is_empty() && index.packs_to_delete.is_empty() {
            return Ok(());
        }
        self.raw.write_document(FileKind::Index, index).map(drop)
    }

    /// Returns the entry that takes the pack's place.
    fn intact_part(&mut self, mut pack: PackEntry) -> Result<Option<PackEntry>> {
        let Some(&size) = self.sizes.get(&pack.id) else {
            self.report.add(FileKind::Pack, &pack.id);
            return Ok(None);
        };

        let has_wrong_size = size != pack.expected_size();
        match self.share {
            Some(share) if has_wrong_size || pack.has_trees() || share.includes(&pack.id) => self.read_back(pack, size),
            None if has_wrong_size => {
                self.report.add(FileKind::Pack, &pack.id);
                pack.blobs.retain(|blob| blob.end() <= size);
                Ok(Some(pack))
            }
            _ => Ok(Some(pack)),
        }
    }

    fn read_back(&mut self, pack: PackEntry, size: u64) -> Result<Option<PackEntry>> {
        if self.report.unread.is_some() {
            return Ok(Some(pack));
        }

        self.meter.throttle(size as usize);
        self.meter.advance(size);
        let contents = match self.raw.read_if_damaged(FileKind::Pack, &pack.id) {
            Ok(Some(contents)) => contents,
            other => {
                self.report.unread = other.err();
                return Ok(Some(pack));
            }
        };

        let rescued = pack.rescue(self.raw, &contents)?;
        self.raw.remove(FileKind::Pack, &pack.id)?;
        self.sizes.remove(&pack.id);
        self.report.add(FileKind::Pack, &pack.id);
        Ok(rescued)
    }
}
