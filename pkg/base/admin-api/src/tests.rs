//! The JSON of every message. Machines of different versions exchange it, so these texts may only gain fields.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::servers::{ChangedServer, ServerList};
use crate::snapshots::{BackupCheck, DeletedSnapshots, PruneRequest, SaveEvent, SaveRequest, SnapshotList};
use crate::status::{BackupStatus, ClusterStatus};
use crate::store::{StoreMember, StoreReport};

/// `released` is what version 0.6.0 sends and reads. Returns it as we read it.
#[track_caller]
fn pin<T: Serialize + DeserializeOwned>(released: Value) -> T {
    let mut future = released.clone();
    future["unknown"] = json!(1);
    let read = T::deserialize(future).unwrap();
    assert_eq!(json!(read), released);
    read
}

#[test]
fn servers_store_and_status() {
    let member = json!({
        "id": u64::MAX, "name": "a", "address": "192.0.2.1:2380", "voter": true, "nonVoting": false, "leader": true,
        "reachable": true, "silentMillis": null, "matched": 20,
    });
    let servers: ServerList = pin(json!({
        "members": [member], "leader": u64::MAX, "answeredBy": u64::MAX, "warnings": ["w"], "nodeName": "a",
        "failover": { "nodeGraceSeconds": 40 }, "serviceManager": "systemd", "apiPort": 6443,
    }));
    pin::<ChangedServer>(json!({ "name": "a" }));

    let member = json!({
        "name": "a", "leader": true, "reachable": true, "applied": 20, "revision": 9, "keys": 1, "bytes": 2,
        "historyBytes": 3, "logBytes": 4, "checkpointBytes": 5, "fsyncs": 6, "checkpoints": 7, "checkpointFailures": 8,
        "quotaBytes": 10, "full": false, "digest": "0123", "problem": null, "diskProblem": null, "unready": null,
        "version": "v1", "warnings": ["x"],
    });
    let store = pin(json!({ "revision": 9, "differing": ["b"], "unclear": false, "members": [member] }));

    let server = json!({
        "name": "a", "address": "192.0.2.1:2380", "role": "leader", "version": "v1", "lag": 0, "ready": true,
        "state": "ready", "mayStop": false,
    });
    let status = ClusterStatus::new(&servers, &store, true);
    assert_eq!(json!(status), json!({ "servers": [server], "mayStopOne": false, "problems": ["w", "a: x"] }));
    let unknown = BackupStatus::Unknown { problems: vec!["p".to_owned()] };
    assert_eq!(json!(status.with_backups(Some(unknown)))["backups"], json!({ "problems": ["p"] }));
}

#[test]
fn a_silent_or_unreadable_member_has_no_statistics() {
    let silent = json!({ "name": "b", "leader": false, "reachable": false });
    assert_eq!(json!(StoreMember::new("b".to_owned(), false, None)), silent);
    let unreadable = json!({ "name": "c", "reachable": true, "full": "yes" });
    let store: StoreReport = serde_json::from_value(json!({ "members": [silent, unreadable] })).unwrap();
    assert!(store.members.iter().all(|member| member.statistics().is_none()));
}

#[test]
fn snapshots() {
    let snapshot = json!({ "name": "x-n-1", "cluster": u64::MAX });
    pin::<SnapshotList>(json!({ "node": "n", "cluster": u64::MAX, "folder": "/f", "snapshots": [snapshot] }));
    pin::<SaveRequest>(json!({ "name": "x" }));
    pin::<SaveEvent>(json!({ "progress": { "objects": 3, "written": 2, "checked": 1 } }));
    let saved = json!({ "node": "n", "folder": "/f", "snapshots": [{}], "uploaded": "s3://b/x", "warning": null });
    pin::<SaveEvent>(saved);
    pin::<PruneRequest>(json!({ "name": "x", "retention": 2 }));
    pin::<DeletedSnapshots>(json!({ "deleted": ["x-n-1"] }));
    pin::<BackupCheck>(json!({ "checkedAt": "now", "location": "s3://b", "problems": ["p"], "restoresTo": null }));
}
