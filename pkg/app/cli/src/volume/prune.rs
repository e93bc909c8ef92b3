//! Finds and deletes the directories that were set aside, and the data of volumes that no longer exist.

use anyhow::ensure;
use client::{Api, Cached as _};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::ListParams;
use volume_api::inventory::{self, DataRole, HeldData};
use volume_api::record::Beginning;
use volume_api::volume::{self, LocalVolume};
use volume_plan::disks::{self, DataVerdict};
use volume_plan::survey::{self, claim_of, path_of};
use volume_plan::{ClusterFacts, observe, sharing};

use super::cluster::{VolumeCluster, explain};
use super::progress::Tally;
use crate::output::{print_table, printable};

#[derive(PartialEq)]
pub struct Leftover {
    pub node: String,
    pub held: HeldData,
    /// The reason why it stays.
    pub obstacle: Option<String>,
}

/// `coracle volume prune`: does what `coracle backup delete` does, for all directories that may go.
pub async fn run(cluster: &VolumeCluster, claims: &[String], is_confirmed: bool) -> anyhow::Result<()> {
    let (facts, mut offered) = find(cluster, claims).await?;
    for node in facts.nodes.keys().filter(|node| !facts.has_reported(node)) {
        eprintln!("warning: node {node} has not reported its data");
    }
    for kept in offered.extract_if(.., |it| it.obstacle.is_some()) {
        eprintln!(
            "note: {} stays, because {}",
            printable(&kept.place()),
            printable(&kept.obstacle.unwrap_or_default())
        );
    }
    if offered.is_empty() {
        println!("There is nothing to delete.");
        return Ok(());
    }

    print_table(["NAMESPACE", "CLAIM", "NODE", "KIND", "PATH"], offered.iter().map(|it| it.row(&facts)));
    ensure!(
        is_confirmed || crate::ask("Delete these directories for good?"),
        "nothing was deleted; --yes confirms without a question"
    );
    delete_all(cluster, claims, offered).await
}

/// Deletes those of the leftovers that are still as they were offered.
pub async fn delete_all(cluster: &VolumeCluster, claims: &[String], offered: Vec<Leftover>) -> anyhow::Result<()> {
    // A disk may have failed while the question was open.
    let (facts, present) = find(cluster, claims).await?;
    let mut tally = Tally::default();
    for leftover in offered {
        let result = match present.contains(&leftover) {
            true => leftover.delete(cluster, &facts).await.map_err(|error| format!("{error:#}")),
            false => Err("it or its volume has changed".to_owned()),
        };
        let place = leftover.place();
        let result = result.map(|()| format!("deleted {place}")).map_err(|why| format!("{place}: {why}"));
        tally.add(&claim_of(&facts, &leftover.held), result);
    }
    tally.finish()
}

pub async fn find(cluster: &VolumeCluster, claims: &[String]) -> anyhow::Result<(ClusterFacts, Vec<Leftover>)> {
    let (mut facts, _) = survey::read(&cluster.client).await.map_err(explain)?;
    // These come after the reports, because a new directory exists before its volume.
    let all = ListParams::default();
    facts.claims = Api::all(cluster.client.clone()).list(&all).await.map_err(explain)?.items;
    let objects = Api::all(cluster.client.clone()).list(&all).await.map_err(explain)?.items;
    observe::read_storage_users(&cluster.client, &mut facts).await.map_err(explain)?;

    let mut found = leftovers(&facts, &objects);
    found.retain(|leftover| {
        let claim = claim_of(&facts, &leftover.held);
        if claims.is_empty() { cluster.shows(&claim) } else { claims.iter().any(|name| cluster.key(name) == claim) }
    });
    Ok((facts, found))
}

/// `objects` has all PersistentVolumes, also those that a person wrote and those whose record cannot be read.
fn leftovers(facts: &ClusterFacts, objects: &[PersistentVolume]) -> Vec<Leftover> {
    let is_aside = |held: &HeldData| {
        matches!(held.role, DataRole::SetAside { .. }) && facts.volume(&held.location.volume).is_some()
    };
    let all = facts.all_held().filter(|(_, held)| is_aside(held)).chain(disks::orphans(facts));
    all.map(|(node, held)| Leftover {
        node: node.to_owned(),
        held: held.clone(),
        obstacle: sharing::reason_to_keep(facts, node, held)
            .or_else(|| Some(obstacle(facts, objects, held)?.to_owned())),
    })
    .collect()
}

fn obstacle(facts: &ClusterFacts, objects: &[PersistentVolume], held: &HeldData) -> Option<&'static str> {
    let own = facts.volume(&held.location.volume);
    if own.is_none() && objects.iter().any(|object| object.name() == held.location.volume) {
        return Some("a PersistentVolume uses it");
    }

    let claim = claim_of(facts, held);
    let Some(volume) = own.or_else(|| facts.volume_of(&claim)) else {
        let waits = facts.claim(&claim)?.status.as_ref().is_none_or(|it| it.phase.as_deref() != Some("Bound"));
        return waits.then_some("its PVC waits for a volume");
    };
    match disks::settled_verdict(facts, volume) {
        None => Some("an operation has its volume"),
        Some(DataVerdict::Present) if volume.record.beginning != Beginning::Settled => {
            Some("its PVC began empty, and nobody has acknowledged that")
        }
        Some(DataVerdict::Present) if volume.record.writes_lost.is_some() => {
            Some("it may have the lost writes, which nobody has acknowledged")
        }
        Some(DataVerdict::Present)
            if volume.record.old_directories.iter().any(|old| old.was_passed_over && old.path == path_of(held)) =>
        {
            Some("it may have writes that its PVC lacks, which nobody has acknowledged")
        }
        Some(DataVerdict::Present) => None,
        Some(_) => Some("the present data of its PVC is missing, in doubt or out of reach"),
    }
}

impl Leftover {
    pub fn place(&self) -> String {
        format!("{} on {}", path_of(&self.held).display(), self.node)
    }

    fn row(&self, facts: &ClusterFacts) -> [String; 5] {
        let kind = match self.held.role {
            DataRole::Live => "orphaned volume",
            DataRole::Copy { .. } => "orphaned copy",
            DataRole::SetAside { .. } => "set aside",
        };
        let claim = claim_of(facts, &self.held);
        let path = path_of(&self.held).display().to_string();
        [claim.namespace.into(), claim.name.into(), self.node.clone(), kind.to_owned(), path]
    }

    async fn delete(&self, cluster: &VolumeCluster, facts: &ClusterFacts) -> anyhow::Result<()> {
        inventory::remove(&cluster.client, &self.node, &facts.cluster, &self.held).await?;

        if let Some(volume) = facts.volume(&self.held.location.volume) {
            let path = path_of(&self.held);
            let forget = |it: &mut LocalVolume| {
                it.record.old_directories.retain(|old| old.node != self.node || old.path != path)
            };
            volume::update(&cluster.client, &volume.name, forget).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::volume::example::{facts, live, volume};

    fn offered(facts: &ClusterFacts, objects: &[PersistentVolume]) -> usize {
        leftovers(facts, objects).iter().filter(|it| it.obstacle.is_none()).count()
    }

    #[test]
    fn old_data_is_offered_only_beside_the_present_data() {
        let aside = HeldData { role: DataRole::SetAside { id: "1".into(), time: Timestamp::UNIX_EPOCH }, ..live() };
        for (own, expected) in [(Some(vec![live()]), 1), (Some(Vec::new()), 0), (None, 0)] {
            assert_eq!(offered(&facts(own.clone(), vec![aside.clone()]), &[volume().object]), expected, "{own:?}");
        }
    }

    #[test]
    fn an_orphan_is_offered_only_if_nothing_may_need_it() {
        let mut facts = ClusterFacts { volumes: Vec::new(), ..facts(Some(vec![live()]), Vec::new()) };
        assert_eq!(offered(&facts, &[]), 0, "its PVC waits");

        facts.claims.clear();
        assert_eq!(offered(&facts, &[]), 1);

        let same_name = PersistentVolume { spec: None, ..volume().object };
        assert_eq!(offered(&facts, &[same_name]), 0);

        let same_path = PersistentVolume { spec: volume().object.spec, ..PersistentVolume::default() };
        facts.storage_users = sharing::StorageUsers::of([&json!(same_path)]);
        assert_eq!(offered(&facts, &[]), 0);
    }

    #[test]
    fn a_directory_that_was_set_aside_stays_while_another_user_has_its_old_path() {
        let aside = HeldData { role: DataRole::SetAside { id: "1".into(), time: Timestamp::UNIX_EPOCH }, ..live() };
        let mut facts = facts(Some(vec![live(), aside]), Vec::new());
        for (path, expected) in [("/data/pvc-1_shop_db/photos", 0), ("/data/_set-aside/pvc-1-1", 0), ("/data/other", 1)]
        {
            let spec = json!({"volumes": [{"name": "v", "hostPath": {"path": path}}], "containers": [{"volumeMounts": [{"name": "v"}]}]});
            facts.storage_users = sharing::StorageUsers::of([&json!({"kind": "Pod", "spec": spec})]);
            assert_eq!(offered(&facts, &[]), expected, "{path}");
        }
    }
}
