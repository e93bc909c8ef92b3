//! Tells before a reset what the claims of a machine that is off would get. Without I/O.
//!
//! Without a quorum, neither the nodes nor the controller can be asked. So the volumes' records stand in for the disks and the
//! bucket, and the rules of `coracle recover` choose among them.

use client::{Cached as _, ObjectKey};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::inventory::{DataRole, HeldData};
use volume_api::record::{BackupDescription, NodeLoss};
use volume_api::standby::PromotionObstacle;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationAction};
use volume_plan::{ClusterFacts, NodeFacts, NodeReport, observe, resolve};

use super::plan::spec_for;

/// The objects of the server that is reset.
pub struct StoredObjects {
    pub nodes: Vec<Node>,
    pub volumes: Vec<LocalVolume>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub pods: Vec<Pod>,
}

/// What a reset means for one claim.
#[derive(Debug, PartialEq)]
pub enum ClaimFate {
    /// Its class allows this loss.
    Starts(ClaimPlan),
    /// It starts from this data only if a person agrees, for this reason.
    NeedsConsent(ClaimPlan, PromotionObstacle),
    /// It waits for its machine, or for `coracle recover`, which would give it this data.
    Waits(ClaimPlan),
    /// No copy is in reach.
    Stranded,
}

impl StoredObjects {
    /// The cluster without the `dropped` servers, as the records describe it. `has_backups` tells whether the backups of a
    /// volume are still in reach.
    pub fn into_facts(
        mut self,
        dropped: &[&str],
        has_backups: &dyn Fn(&LocalVolume) -> bool,
        now: Timestamp,
    ) -> ClusterFacts {
        self.volumes.iter_mut().filter(|it| !has_backups(it)).for_each(|it| it.record.backup.last = None);
        let users = observe::users(&self.claims, &self.pods, &[], &[]);
        let mut facts = ClusterFacts { now, users, volumes: self.volumes, claims: self.claims, ..Default::default() };

        for name in self.nodes.iter().map(|node| node.name()).filter(|name| !dropped.contains(name)) {
            let copies = facts.volumes.iter().filter_map(|volume| recorded_copy(volume, name)).collect();
            facts.nodes.insert(name.to_owned(), NodeFacts { report: NodeReport::Held(copies), ..NodeFacts::default() });
        }
        facts.backups.entries = facts.volumes.iter().filter_map(|volume| recorded_backup(&facts, volume)).collect();
        facts
    }
}

fn recorded_copy(volume: &LocalVolume, node: &str) -> Option<HeldData> {
    let copy = volume.record.standby.last.as_ref().filter(|copy| copy.node == node)?;
    let role = DataRole::Copy { time: copy.time };
    Some(HeldData { location: volume.location(), role, stamp: None, is_empty: false, born: None })
}

fn recorded_backup(facts: &ClusterFacts, volume: &LocalVolume) -> Option<BackupEntry> {
    let last = volume.record.backup.last.as_ref()?;
    let description = BackupDescription {
        run: None,
        point: None,
        node: volume.node.clone(),
        location: volume.location(),
        volume: volume.object.clone(),
        claim: facts.claim_of(volume)?.clone(),
        with: Vec::new(),
        label: None,
        version: volume.record.version.clone(),
        beginning: volume.record.beginning.clone(),
        is_last: false,
        is_fallback: false,
        counter: last.counter,
        born: None,
        objects: None,
        occasion: None,
    };
    Some(BackupEntry {
        repository: volume.repository(),
        id: last.file.clone(),
        time: last.time,
        bytes: last.bytes,
        timeline: None,
        origin: BackupOrigin::Own,
        is_damaged: false,
        description,
    })
}

/// The fate of a volume whose machine is off. The claims of a pod share theirs.
pub fn fate(facts: &ClusterFacts, volume: &LocalVolume) -> ClaimFate {
    let claim = &volume.claim;
    let newest = sources(facts, claim, OperationAction::Recover);
    let Some(standby) = sources(facts, claim, OperationAction::Promote) else {
        return newest.and_then(|group| plan_of(group, claim)).map_or(ClaimFate::Stranded, ClaimFate::Waits);
    };

    let group = newest.unwrap_or(standby);
    let obstacle = group.iter().filter(|plan| plan.has_work()).find_map(|plan| obstacle(facts, plan));
    match (plan_of(group, claim), obstacle) {
        (Some(plan), None) => ClaimFate::Starts(plan),
        (Some(plan), Some(obstacle)) => ClaimFate::NeedsConsent(plan, obstacle),
        (None, _) => ClaimFate::Stranded,
    }
}

/// The data that the action gives the claim and its partners. `None` if one of them would get none.
fn sources(facts: &ClusterFacts, claim: &ObjectKey, action: OperationAction) -> Option<Vec<ClaimPlan>> {
    let group = resolve(facts, &claim.namespace, &spec_for(claim, action)).ok()?;
    group.iter().all(|plan| plan.source != DataSource::Empty).then_some(group)
}

fn plan_of(group: Vec<ClaimPlan>, claim: &ObjectKey) -> Option<ClaimPlan> {
    group.into_iter().find(|plan| plan.claim == *claim.name)
}

/// Why the class does not allow this loss. Pods go on writing without a quorum, so the loss reaches up to the reset.
fn obstacle(facts: &ClusterFacts, plan: &ClaimPlan) -> Option<PromotionObstacle> {
    let settings = facts.volume(&plan.volume).and_then(|volume| volume.standby_settings()?.ok());
    let (Some(settings), Some(time)) = (settings, plan.source.time()) else { return Some(PromotionObstacle::Manual) };

    // The reset declares the machine lost for good, so no pod runs there, and no delay would bring it back.
    let loss = NodeLoss { since: facts.now, permits: Vec::new(), was_unused: true };
    let obstacle = settings.may_promote(time, &loss, true, facts.now).err();
    obstacle.filter(|obstacle| !matches!(obstacle, PromotionObstacle::Delay(_)))
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{from_value, json};
    use volume_api::volume::NODE;

    use super::*;

    pub const AUTOMATIC: &str = r#"{"standbyInterval": "10s", "promoteAfter": "5m", "maxLoss": "1m"}"#;
    const MANUAL: &str = r#"{"standbyInterval": "10s"}"#;

    pub fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// The claim `shop/data` is on `a`, and `b` has a copy from the second 1000.
    fn objects(settings: &str, backup: Option<i64>) -> StoredObjects {
        let annotations = json!({NODE: "a", "coracle.io/standby": settings, "pv.kubernetes.io/provisioned-by": "rancher.io/local-path"});
        let claim = json!({"namespace": "shop", "name": "data", "uid": "1"});
        let spec = json!({"claimRef": claim, "local": {"path": "/storage/pvc-1_shop_data"}});
        let object = json!({"metadata": {"name": "pvc-1", "annotations": annotations}, "spec": spec, "status": {"phase": "Bound"}});
        let mut volume = LocalVolume::of(from_value(object).unwrap()).unwrap();
        volume.record.standby.last = Some(from_value(json!({"time": at(1000), "node": "b"})).unwrap());
        volume.record.backup.last = backup.map(|second| from_value(json!({"time": at(second)})).unwrap());

        StoredObjects {
            nodes: ["a", "b", "c"].map(|name| from_value(json!({"metadata": {"name": name}})).unwrap()).into(),
            volumes: vec![volume],
            claims: vec![from_value(json!({"metadata": claim, "spec": {"volumeName": "pvc-1"}})).unwrap()],
            pods: Vec::new(),
        }
    }

    pub fn facts(settings: &str, backup: Option<i64>, now: i64) -> ClusterFacts {
        objects(settings, backup).into_facts(&["a"], &|_| true, at(now))
    }

    fn outline(facts: &ClusterFacts) -> String {
        let data = |plan: ClaimPlan| match plan.source {
            DataSource::Standby { time } => format!("copy {}", time.as_second()),
            DataSource::Backup { time, .. } => format!("backup {}", time.as_second()),
            other => format!("{other:?}"),
        };
        match fate(facts, &facts.volumes[0]) {
            ClaimFate::Starts(plan) => format!("starts: {}", data(plan)),
            ClaimFate::NeedsConsent(plan, why) => format!("{why:?}: {}", data(plan)),
            ClaimFate::Waits(plan) => format!("waits: {}", data(plan)),
            ClaimFate::Stranded => "stranded".to_owned(),
        }
    }

    #[test]
    fn the_newer_data_starts_if_the_class_allows_its_loss() {
        for (settings, backup, now, expected) in [
            (AUTOMATIC, None, 1060, "starts: copy 1000"),
            (AUTOMATIC, Some(900), 1060, "starts: copy 1000"),
            (AUTOMATIC, None, 1061, "TooOld: copy 1000"),
            (AUTOMATIC, Some(1050), 1100, "starts: backup 1050"),
            (AUTOMATIC, None, 100, "UnknownAge: copy 1000"),
            (MANUAL, None, 1001, "Manual: copy 1000"),
            (MANUAL, Some(5000), 5001, "Manual: backup 5000"),
        ] {
            assert_eq!(outline(&facts(settings, backup, now)), expected);
        }
    }

    #[test]
    fn data_on_the_dropped_servers_does_not_count() {
        for (dropped, has_backups, expected) in [
            (&["a"][..], false, "starts: copy 1000"),
            (&["a", "b"], true, "waits: backup 1005"),
            (&["a", "b"], false, "stranded"),
        ] {
            let facts = objects(AUTOMATIC, Some(1005)).into_facts(dropped, &|_| has_backups, at(1010));
            assert_eq!(outline(&facts), expected);
        }
    }
}
