//! The JSON of every message. Machines of different versions exchange it, so these texts may only gain fields.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::servers::{ChangedServer, ServerList};
use crate::snapshots::{BackupCheck, DeletedSnapshots, PruneRequest, SaveEvent, SaveRequest, SnapshotList};
use crate::status::{BackupStatus, ClusterStatus};
use crate::store::{StoreMember, StoreReport};

/// `released` is what version 0.2.0 sends and reads, and `added` has the fields that came later. Returns the first as we read it.
#[track_caller]
fn pin<T: Serialize + DeserializeOwned>(released: Value, added: Value) -> T {
    let mut current = released.clone();
    current.as_object_mut().unwrap().extend(added.as_object().cloned().unwrap());
    let mut future = current.clone();
    future["unknown"] = json!(1);
    assert_eq!(json!(T::deserialize(future).unwrap()), current);
    T::deserialize(released).unwrap()
}

#[test]
fn servers_store_and_status() {
    let member = json!({
        "id": u64::MAX, "name": "a", "address": "192.0.2.1:2380", "voter": true, "nonVoting": false, "leader": true,
        "reachable": true, "silentMillis": null, "matched": 20,
    });
    let servers: ServerList = pin(
        json!({ "members": [member], "leader": u64::MAX, "answeredBy": u64::MAX, "warnings": ["w"] }),
        json!({ "nodeName": "a", "failover": { "nodeGraceSeconds": 40 } }),
    );
    assert!(servers.failover.is_none());
    pin::<ChangedServer>(json!({ "name": "a" }), json!({}));

    let member = json!({
        "name": "a", "leader": true, "reachable": true, "applied": 20, "revision": 9, "keys": 1, "bytes": 2,
        "historyBytes": 3, "logBytes": 4, "checkpointBytes": 5, "fsyncs": 6, "checkpoints": 7, "checkpointFailures": 8,
        "quotaBytes": 10, "full": false, "digest": "0123", "problem": null, "diskProblem": null, "unready": null,
        "version": "v1", "warnings": ["x"],
    });
    let store = pin(json!({ "revision": 9, "differing": ["b"], "unclear": false, "members": [member] }), json!({}));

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
    let list = json!({ "node": "n", "folder": "/f", "snapshots": [{ "name": "x-n-1", "cluster": u64::MAX }] });
    assert!(pin::<SnapshotList>(list, json!({ "cluster": u64::MAX })).cluster.is_none());
    pin::<SaveRequest>(json!({ "name": "x" }), json!({}));
    pin::<SaveEvent>(json!({ "progress": { "objects": 3, "written": 2, "checked": 1 } }), json!({}));
    let saved = json!({ "node": "n", "folder": "/f", "snapshots": [{}], "uploaded": "s3://b/x", "warning": null });
    pin::<SaveEvent>(saved, json!({}));
    pin::<PruneRequest>(json!({ "name": "x", "retention": 2 }), json!({}));
    pin::<DeletedSnapshots>(json!({ "deleted": ["x-n-1"] }), json!({}));
    pin::<BackupCheck>(
        json!({}),
        json!({ "checkedAt": "now", "location": "s3://b", "problems": ["p"], "restoresTo": null }),
    );
}
