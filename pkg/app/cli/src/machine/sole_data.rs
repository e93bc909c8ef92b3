//! The data that the cluster has only on one machine.

use std::fmt;

use apimachinery::time::format;
use client::{Api, Cached as _, Client};
use k8s_openapi::api::core::v1::{PersistentVolume, Secret};
use kube::api::ListParams;
use volume_api::inventory::DataRole;
use volume_api::keys;
use volume_api::volume::LocalVolume;
use volume_plan::ClusterFacts;
use volume_plan::survey::{self, path_of};

use crate::output::printable;

#[derive(Default)]
pub struct SoleData {
    node: String,
    /// Descriptions of the local volumes.
    pub volumes: Vec<String>,
    /// Descriptions of data that no command moves.
    others: Vec<String>,
    /// The node does not answer, so only the cluster's records count.
    is_silent: bool,
    /// No volume can move.
    pub is_lost: bool,
}

impl SoleData {
    pub async fn read(client: &Client, node: &str) -> kube::Result<Self> {
        let all = ListParams::default();
        let (mut facts, _) = survey::read(client).await?;
        facts.claims = Api::all(client.clone()).list(&all).await?.items;
        let mut data = Self::of(&facts, &Api::all(client.clone()).list(&all).await?.items, node);

        let key = Api::<Secret>::namespaced(client.clone(), keys::NAMESPACE).get_opt(keys::SECRET).await?;
        if key.as_ref().and_then(keys::home) == Some(node) {
            data.others.push("the backups of volumes in its snapshot-dir, unless that is shared".to_owned());
        }
        Ok(data)
    }

    /// `objects` has all PersistentVolumes.
    fn of(facts: &ClusterFacts, objects: &[PersistentVolume], node: &str) -> Self {
        let lasting = facts.volumes.iter().filter(|it| it.node == node && !it.is_ending() && !facts.is_ephemeral(it));
        let volumes = lasting.filter(|it| !it.is_hand_written()).map(describe).collect();
        let mut data = Self {
            node: node.to_owned(),
            volumes,
            others: Vec::new(),
            is_silent: facts.is_silent(node),
            is_lost: !facts.is_reachable(node),
        };
        let Some(own) = facts.nodes.get(node) else { return Self { is_silent: !data.volumes.is_empty(), ..data } };

        for held in own.held().iter().filter(|held| !held.is_empty) {
            let volume = facts.volume(&held.location.volume);
            let mut old = volume.iter().flat_map(|volume| &volume.record.old_directories);
            let what = match &held.role {
                DataRole::Live if volume.is_some_and(|volume| volume.node == node) => continue,
                DataRole::Live => "a directory that no volume uses",
                // The original of a move has a verified copy.
                DataRole::SetAside { id, .. } if old.any(|old| old.id == *id && old.remove_at.is_some()) => continue,
                DataRole::SetAside { .. } => "earlier data of a volume",
                DataRole::Copy { .. }
                    if volume.is_some_and(|it| facts.is_reachable(&it.node) && it.record.fault.is_none()) =>
                {
                    continue;
                }
                DataRole::Copy { .. } => "the standby copy of a lost volume",
            };
            data.others.push(format!("{what} in {}", path_of(held).display()));
        }

        for object in
            objects.iter().filter(|object| facts.volume(object.name()).is_none_or(LocalVolume::is_hand_written))
        {
            if is_pinned_to(object, node) {
                data.others.push(format!("the PersistentVolume {}, which Coracle cannot move", object.name()));
            }
        }
        data
    }

    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty() && self.others.is_empty()
    }
}

/// Drivers have labels of their own for the node's name, so any key counts.
fn is_pinned_to(volume: &PersistentVolume, node: &str) -> bool {
    let selector = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let Some([term]) = selector.map(|selector| &selector.node_selector_terms[..]) else { return false };
    let mut requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
    requirements.any(|one| one.operator == "In" && one.values.iter().flatten().eq([node]))
}

fn describe(volume: &LocalVolume) -> String {
    let backup = volume.record.backup.last.as_ref();
    let mut copies = backup.map_or("no backup".to_owned(), |last| format!("last backup {}", format(last.time)));
    if let Some(last) = &volume.record.standby.last {
        copies += &format!(", standby copy of {} on {}", format(last.time), last.node);
    }
    format!("the volume of {} in {} ({copies})", volume.claim, volume.path)
}

impl fmt::Display for SoleData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_empty() {
            writeln!(f, "Only {} holds:", self.node)?;
        }
        for line in self.volumes.iter().chain(&self.others) {
            writeln!(f, "  {}", printable(line))?;
        }
        if self.is_silent {
            writeln!(f, "{} does not answer, so its disks were not checked.", self.node)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use volume_api::inventory::HeldData;

    use super::*;
    use crate::volume::example::{facts, live};

    #[test]
    fn a_copy_counts_only_when_its_original_is_lost() {
        let copy = HeldData { role: DataRole::Copy { time: jiff::Timestamp::UNIX_EPOCH }, ..live() };
        let mut facts = facts(Some(vec![live()]), vec![copy]);
        let expected = "Only a holds:\n  the volume of shop/db in /data/pvc-1_shop_db (no backup)\n";
        assert_eq!(SoleData::of(&facts, &[], "a").to_string(), expected);
        assert!(SoleData::of(&facts, &[], "b").is_empty());

        facts.nodes.get_mut("a").unwrap().is_lost = true;
        assert_eq!(SoleData::of(&facts, &[], "b").others, ["the standby copy of a lost volume in /data/_copies/pvc-1"]);
    }

    #[test]
    fn silent_nodes_stray_directories_and_static_volumes_are_named() {
        let term = json!({"matchExpressions": [{"key": "example.com/node", "operator": "In", "values": ["b"]}]});
        let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        let objects = [serde_json::from_value(json!({"metadata": {"name": "disk"}, "spec": spec})).unwrap()];
        let [a, b] = ["a", "b"].map(|node| SoleData::of(&facts(None, vec![live()]), &objects, node));

        assert_eq!((a.is_silent, a.volumes.len(), a.others.len()), (true, 1, 0));
        assert_eq!((b.is_silent, b.volumes.len(), b.others.len()), (false, 0, 2));
    }
}
