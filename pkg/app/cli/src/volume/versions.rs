//! Lists the versions of claims.

use anyhow::{bail, ensure};
use apimachinery::stored_time::is_in_future;
use apimachinery::time::format;
use bytesize::ByteSize;
use client::{Client, ObjectKey};
use config::snapshots::ListFormat;
use config::volumes::BackupPlaceOptions;
use jiff::Timestamp;
use serde::Serialize;
use volume_api::backup_objects::BackupOccasion;
use volume_api::catalogue::{BackupListing, BackupOrigin};
use volume_api::data_report::restore_command;
use volume_plan::versions::{self, ClaimVersion, VersionData, VersionKind};
use volume_plan::{ClusterFacts, observe, survey};

use super::backups::BackupCatalogue;
use super::cluster::explain;
use crate::output::{print_table, printable};

#[derive(Clone, Serialize)]
pub struct VersionRow {
    namespace: String,
    claim: String,
    id: String,
    kind: &'static str,
    time: Option<Timestamp>,
    /// A backup has a size, and all other versions have a node.
    bytes: Option<u64>,
    node: Option<String>,
    volume: String,
    notes: Vec<&'static str>,
}

impl VersionRow {
    fn of(facts: &ClusterFacts, claim: &ObjectKey, version: &ClaimVersion<'_>) -> Self {
        let (backup, held) = match version.data {
            VersionData::Backup(entry) => (Some(entry), None),
            VersionData::Disk(held) => (None, Some(held)),
        };
        let volume = facts.volume_of(claim);
        let mut old_directories = volume.iter().flat_map(|volume| &volume.record.old_directories);
        let occasion = backup.and_then(|entry| entry.description.occasion);
        let label = backup.and_then(|entry| entry.description.label.as_ref());
        let notes = [
            (occasion.is_some(), occasion.map_or("", BackupOccasion::describe)),
            (occasion.is_none() && label.is_some_and(|label| label.is_requested), "stays until deleted"),
            (backup.is_some_and(|entry| entry.is_damaged), "damaged"),
            (backup.is_some_and(|entry| entry.origin == BackupOrigin::Foreign), "from another cluster"),
            (held.is_some_and(|held| held.is_empty), "empty"),
            (facts.claim(claim).is_none(), "the PVC is deleted"),
            (volume.is_some_and(|volume| volume.name != version.volume), "from another PVC of this name"),
            (version.time.is_some_and(|time| is_in_future(time, facts.now)), "a clock was wrong"),
            (
                old_directories.any(|old| old.was_passed_over && version.set_aside_as() == Some(&old.id)),
                "may have writes that the PVC lacks",
            ),
        ];

        Self {
            namespace: claim.namespace.to_string(),
            claim: claim.name.to_string(),
            id: version.id.clone(),
            kind: version.kind.as_str(),
            time: version.time,
            bytes: backup.map(|entry| entry.bytes),
            node: held.map(|_| version.node.to_owned()),
            volume: version.volume.to_owned(),
            notes: notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect(),
        }
    }

    fn cells(self) -> [String; 8] {
        let size = self.bytes.map(|bytes| ByteSize(bytes).to_string());
        let [time, size, node] =
            [self.time.map(format), size, self.node].map(|it| it.unwrap_or_else(|| "-".to_owned()));
        [self.namespace, self.claim, self.id, self.kind.to_owned(), time, size, node, self.notes.join(", ")]
    }
}

async fn read_backups(
    client: &Client,
    place: &BackupPlaceOptions,
    is_wanted: &dyn Fn(&ObjectKey) -> bool,
) -> anyhow::Result<BackupListing> {
    let catalogue = BackupCatalogue::connect(client, place).await?;
    if let Some(elsewhere) = &catalogue.elsewhere {
        bail!("{elsewhere}");
    }
    let claims: Vec<_> = catalogue.repositories.iter().map(|name| name.claim.clone()).filter(is_wanted).collect();
    catalogue.listing(&claims).await
}

pub struct VersionList {
    pub rows: Vec<VersionRow>,
    claims: Vec<ObjectKey>,
    /// An error if the rows are not all versions.
    pub outcome: anyhow::Result<()>,
}

impl VersionList {
    pub async fn read(
        client: &Client,
        place: &BackupPlaceOptions,
        namespace: Option<&str>,
        claim: Option<&str>,
    ) -> anyhow::Result<Self> {
        let name = claim.map(|name| name.strip_prefix("pvc/").unwrap_or(name));
        let is_wanted = |key: &ObjectKey| {
            !key.name.is_empty()
                && namespace.is_none_or(|it| key.namespace == it)
                && name.is_none_or(|it| key.name == it)
        };
        let mut facts = observe::read(client, namespace).await.map_err(explain)?;
        let read = read_backups(client, place, &is_wanted).await.map(|listing| facts.backups = listing);
        warn_of_gaps(&facts);

        let mut claims: Vec<_> = facts.backups.entries.iter().map(|entry| entry.repository.claim.clone()).collect();
        claims.extend(facts.all_held().map(|(_, held)| survey::claim_of(&facts, held)).filter(is_wanted));
        claims.sort();
        claims.dedup();

        let mut rows = Vec::new();
        for claim in &claims {
            rows.extend(versions::list(&facts, claim).iter().map(|version| VersionRow::of(&facts, claim, version)));
        }
        let outcome = read.and_then(|()| check_complete(&facts, name.filter(|_| claims.is_empty())));
        Ok(Self { rows, claims, outcome })
    }

    /// `coracle volume backups`.
    pub fn print_backups(mut self, output: ListFormat) -> anyhow::Result<()> {
        self.rows.retain(|row| row.kind == VersionKind::Backup.as_str());
        match output {
            ListFormat::Json => println!("{}", serde_json::to_string_pretty(&self.rows)?),
            ListFormat::Table => self.print(),
        }
        self.outcome
    }

    pub fn print(&self) {
        if self.rows.is_empty() {
            if self.outcome.is_ok() {
                eprintln!("No PVC has a backup or local data.");
            }
            return;
        }

        let head = ["NAMESPACE", "CLAIM", "VERSION", "KIND", "TIME", "SIZE", "NODE", "NOTE"];
        print_table(head, self.rows.iter().cloned().map(VersionRow::cells));
        let example = if let [only] = &self.claims[..] { only.clone() } else { ObjectKey::new("NAMESPACE", "NAME") };
        eprintln!("The oldest comes first. To restore one: {}", printable(&restore_command(&example, "VERSION")));
    }
}

fn check_complete(facts: &ClusterFacts, unknown_claim: Option<&str>) -> anyhow::Result<()> {
    let unreadable = facts.backups.unreadable.len();
    ensure!(unreadable == 0, "the backups of {unreadable} volumes cannot be read");
    if let Some(name) = unknown_claim {
        bail!("no PVC {name:?} has a backup or local data; see `coracle backup ls`");
    }
    Ok(())
}

fn warn_of_gaps(facts: &ClusterFacts) {
    for node in facts.nodes.keys().filter(|node| !facts.has_reported(node)) {
        eprintln!("warning: node {node} has not reported its data, so its versions are not listed");
    }
    for warning in &facts.backups.warnings {
        eprintln!("warning: {}", printable(warning));
    }
    for (name, why) in &facts.backups.unreadable {
        eprintln!("warning: PVC {}: {}", name.claim, printable(why));
    }
}
