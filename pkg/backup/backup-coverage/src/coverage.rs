//! Compares the needs of each workload with the contents of the backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use volume_api::volume::BACKUP_CHOICE;

use crate::claims::DataPlace;
use crate::gap::{CoverageGap, GapKind};
use crate::objects::ClusterObjects;
use crate::workload::{Workload, WorkloadName};

/// The text leaves out further claims that have a backup. It names all others.
const COVERED_SHOWN: usize = 20;

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Coverage {
    /// The claims that have a backup.
    pub covered: Vec<String>,
    /// The claims and workloads with `coracle.io/backup: none`.
    pub opted_out: Vec<String>,
    pub gaps: Vec<CoverageGap>,
}

impl Coverage {
    pub fn of(objects: &ClusterObjects) -> Self {
        let mut covered = BTreeSet::new();
        let mut opted_out = BTreeSet::new();
        let mut gaps = BTreeMap::new();
        let key = |gap: &CoverageGap| (gap.kind, gap.subject.clone());

        for volume in objects.volumes.values().filter(|volume| !volume.is_ephemeral) {
            if volume.has_opted_out {
                opted_out.insert(format!("claim {}", volume.claim_name()));
            } else if !volume.has_backup || volume.backups_have_stopped || matches!(volume.place, DataPlace::Bucket) {
                let gap = CoverageGap::of_volume(volume);
                gaps.insert(key(&gap), gap);
            } else if !volume.is_released {
                covered.insert(volume.claim_name());
            }
        }

        for (name, workload) in &objects.workloads {
            for claim in workload.needs.claims() {
                if let Some(gap) = gaps.get_mut(&(GapKind::Claim, format!("{}/{claim}", name.namespace))) {
                    gap.workloads.push(name.clone());
                }
            }
            if workload.has_opted_out {
                opted_out.insert(name.to_string());
                continue;
            }
            for gap in gaps_of(objects, name, workload) {
                gaps.entry(key(&gap)).or_insert(gap).workloads.push(name.clone());
            }
        }

        Self {
            covered: Vec::from_iter(covered),
            opted_out: Vec::from_iter(opted_out),
            gaps: gaps.into_values().collect(),
        }
    }
}

/// All but those of its claims.
fn gaps_of(objects: &ClusterObjects, name: &WorkloadName, workload: &Workload) -> Vec<CoverageGap> {
    let needs = &workload.needs;
    let images = needs.images.iter().filter(|image| objects.is_only_on_nodes(workload, image));
    let mut gaps = Vec::from_iter(images.map(|image| CoverageGap::of_image(image)));
    gaps.extend(needs.remote_volumes.iter().map(|storage| CoverageGap::of_remote_volume(storage)));

    if !workload.is_system_daemon {
        gaps.extend(needs.host_paths.iter().map(|path| CoverageGap::of_host_path(path)));
        // A workload that fits no node today loses nothing.
        let nodes = needs.nodes.iter().filter(|need| workload.ready() > 0 || objects.has_node_for(need));
        gaps.extend(nodes.map(CoverageGap::of_node));
    }
    if workload.ready() > 0 {
        let lacking = objects.lacking(&name.namespace, workload).into_iter();
        gaps.extend(lacking.map(|object| CoverageGap::of_missing_object(&name.namespace, object)));
    }
    if name.kind == "pod" {
        gaps.push(CoverageGap::of_lone_pod(workload.is_static));
    }
    if objects.saved_until.is_some() && workload.created > objects.saved_until {
        gaps.push(CoverageGap::of_unsaved());
    }
    gaps
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Paths and names come from users, who must not write lines of their own.
        let mut line = |text: String| writeln!(f, "{}", text.replace(char::is_control, "\u{fffd}"));

        if !self.covered.is_empty() {
            let (shown, others) = self.covered.split_at(self.covered.len().min(COVERED_SHOWN));
            let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            line(format!("PVCs with a backup: {}{more}.", shown.join(", ")))?;
        }
        if !self.opted_out.is_empty() {
            line(format!("Opted out of backups: {}.", self.opted_out.join(", ")))?;
        }
        if self.gaps.is_empty() {
            return Ok(());
        }

        line("Not covered by backups:".to_owned())?;
        for CoverageGap { workloads, message, remedy, .. } in &self.gaps {
            let names = Vec::from_iter(workloads.iter().map(ToString::to_string)).join(", ");
            line(if names.is_empty() { format!("- {message}") } else { format!("- {message} ({names})") })?;
            line(format!("  {remedy}"))?;
        }
        line(format!("To accept one of these, give its PVC or else its workload the annotation {BACKUP_CHOICE}=none."))
    }
}
