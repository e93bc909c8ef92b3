//! Ends the moves, restores and promotions that a command of version 0.3.0 has written into the records of volumes.
//!
//! Only the records change. The controller's upkeep then puts the directories back, and opens the volumes for pods.

use apimachinery::json;
use apimachinery::time::format;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::VolumeNodeAffinity;
use serde::Deserialize;
use serde_json::Value;
use volume_api::record::OperationResult;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, ClaimState, DataSource};
use volume_binding::COPIES;
use volume_plan::ClusterFacts;
use volume_plan::operation::{record_arrival, record_rollback};

#[derive(Deserialize)]
struct RecordWithRequest {
    operation: Request,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    id: String,
    kind: RequestKind,
    to: String,
    /// The other volumes of the pod. All of them arrive, or none.
    #[serde(default)]
    with: Vec<String>,
    /// The instant of the copy.
    time: Timestamp,
    step: RequestStep,
    /// The volume's earlier affinity, once its pods have been stopped.
    affinity: Option<VolumeNodeAffinity>,
    #[serde(default)]
    has_set_aside: bool,
    #[serde(default)]
    may_be_active: bool,
    failure: Option<String>,
}

#[derive(Deserialize)]
enum RequestKind {
    Move,
    Restore { repository: String },
    Promote,
}

#[derive(PartialEq, Deserialize)]
enum RequestStep {
    Copying,
    Copied,
    Stopping,
    /// The copy gets the volume's path.
    Activating,
    /// It has that path, and waits for the other volumes.
    Activated,
    RollingBack,
}

/// Returns the first of these PersistentVolumes that has a request, without that request.
pub(crate) fn end_next(volumes: &[Value], now: Timestamp) -> Option<Value> {
    volumes.iter().find_map(|object| end(object, volumes, now))
}

fn request_of(object: &Value) -> Option<Request> {
    let record: RecordWithRequest = json::from_str(object["metadata"]["annotations"][COPIES].as_str()?).ok()?;
    Some(record.operation)
}

fn local_volume(object: &Value) -> Option<LocalVolume> {
    LocalVolume::of(json::from_value(object).ok()?).ok()
}

/// Today's record has no field for the request, so writing it is enough for one that has stopped no pod.
fn end(object: &Value, all: &[Value], now: Timestamp) -> Option<Value> {
    let request = request_of(object)?;
    let mut volume = local_volume(object)?;
    if request.affinity.is_some() {
        let facts = ClusterFacts { now, ..ClusterFacts::default() };
        let plan = plan_of(&request, &volume);
        if request.step == RequestStep::Activated && request.with.iter().all(|name| is_active(all, name, &request.id)) {
            record_arrival(&facts, &mut volume, &request.id, &plan);
        } else {
            let why = request.failure.as_deref().unwrap_or("an upgrade has interrupted it; repeat the command");
            record_rollback(&facts, &mut volume, &request.id, &plan, why);
        }
        // That version has stamped nothing.
        volume.record.version = None;
        volume.record.undone.clear();
    }

    let written = serde_json::to_value(volume.to_object().ok()?).ok()?;
    let mut object = object.clone();
    object["metadata"]["annotations"] = written["metadata"]["annotations"].clone();
    if request.affinity.is_some() {
        object["spec"]["nodeAffinity"] = written["spec"]["nodeAffinity"].clone();
    }
    Some(object)
}

/// Whether the copy of this volume has its path. If one volume has arrived, the others have to follow it.
fn is_active(all: &[Value], name: &str, id: &str) -> bool {
    let Some(object) = all.iter().find(|object| object["metadata"]["name"] == name) else { return false };
    let outcome = local_volume(object).and_then(|volume| volume.record.outcome);
    request_of(object).is_some_and(|request| request.id == id && request.step == RequestStep::Activated)
        || outcome.is_some_and(|outcome| outcome.id == id && outcome.result == OperationResult::Done)
}

fn plan_of(request: &Request, volume: &LocalVolume) -> ClaimPlan {
    let (to, time) = (&request.to, request.time);
    let (source, message) = match &request.kind {
        RequestKind::Move => (DataSource::Moved, format!("Moved from {} to {to}", volume.node)),
        RequestKind::Promote => (
            DataSource::Standby { time },
            format!("Started on {to} from the copy of {}. The later writes are missing", format(time)),
        ),
        RequestKind::Restore { repository } => (
            DataSource::Backup { repository: repository.clone(), time },
            format!("Restored on {to} from the backup of {}", format(time)),
        ),
    };
    let state = ClaimState {
        from: volume.node.clone(),
        affinity: request.affinity.clone(),
        has_directory: true,
        has_set_aside: request.has_set_aside,
        may_be_active: request.may_be_active
            || matches!(request.step, RequestStep::Activating | RequestStep::Activated),
        writes_lost: matches!(request.kind, RequestKind::Promote).then(|| message.clone()),
        ..ClaimState::default()
    };
    ClaimPlan { volume: volume.name.clone(), node: to.clone(), source, message, state, ..ClaimPlan::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use volume_api::volume::{NODE, affinity_to_no_node};
    use volume_binding::{LOCAL_PATH, PROVISIONED_BY};

    use super::*;

    const ID: &str = "20300131T140500Z-0001";

    fn on_a() -> Value {
        let requirement = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]});
        json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [requirement]}]}})
    }

    /// A volume on the node `a`, in this step of a move to `b`.
    fn moving(name: &str, partner: &str, step: &str) -> Value {
        let has_stopped = step != "Copying";
        let request = json!({
            "id": ID, "kind": "Move", "to": "b", "with": [partner], "time": "2030-01-31T14:05:00Z", "step": step,
            "affinity": has_stopped.then(on_a), "hasSetAside": has_stopped, "longInterruptions": 0,
        });
        let record = json!({"operation": request, "copiesOn": ["b"]}).to_string();
        json!({
            "metadata": {"name": name, "annotations": {PROVISIONED_BY: LOCAL_PATH, NODE: "a", COPIES: record}},
            "spec": {
                "local": {"path": format!("/data/{name}")},
                "claimRef": {"namespace": "shop", "name": name},
                "nodeAffinity": if has_stopped { json!(affinity_to_no_node()) } else { on_a() },
            },
        })
    }

    /// The two volumes of a pod after the migration.
    fn migrated(steps: [&str; 2]) -> [LocalVolume; 2] {
        let mut volumes = [moving("data", "log", steps[0]), moving("log", "data", steps[1])];
        for place in 0..volumes.len() {
            volumes[place] = end_next(&volumes, Timestamp::UNIX_EPOCH).unwrap();
        }
        assert_eq!(end_next(&volumes, Timestamp::UNIX_EPOCH), None);
        volumes.map(|object| local_volume(&object).unwrap())
    }

    #[test]
    fn a_request_that_has_stopped_no_pod_is_dropped() {
        for volume in migrated(["Copying"; 2]) {
            assert_eq!((volume.node.as_str(), volume.epoch(), json!(volume.affinity())), ("a", 0, on_a()));
            assert_eq!(json!(volume.record), json!({"copiesOn": ["b"]}));
        }
    }

    #[test]
    fn all_volumes_of_a_pod_return_if_one_is_not_active() {
        for steps in [["Stopping", "Stopping"], ["Activated", "Activating"], ["Activating", "Activated"]] {
            for volume in migrated(steps) {
                assert_eq!((volume.node.as_str(), json!(volume.affinity())), ("a", on_a()), "{steps:?}");
                assert_eq!(volume.record.put_back.as_deref(), Some(ID));
                assert_eq!(volume.record.old_directories.len(), usize::from(steps[0] != "Stopping"));
            }
        }
    }

    #[test]
    fn the_volumes_of_a_pod_arrive_if_all_are_active() {
        for volume in migrated(["Activated"; 2]) {
            assert_eq!((volume.node.as_str(), &volume.record.put_back), ("b", &None));
            let original = &volume.record.old_directories[0];
            assert_eq!((original.node.as_str(), original.is_set_aside), ("a", true));
        }
    }

    #[test]
    fn a_record_that_cannot_be_read_holds_up_no_other() {
        let mut damaged = moving("data", "log", "Stopping");
        damaged["metadata"]["annotations"][COPIES] = "{".into();
        let ended = end_next(&[damaged, moving("log", "data", "Stopping")], Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(ended["metadata"]["name"], "log");
    }
}
