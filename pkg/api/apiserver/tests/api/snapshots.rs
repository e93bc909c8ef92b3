//! Permissions for snapshots.

use api_fixture::{Api, Events};
use apimachinery::UserInfo;
use serde_json::json;

const PATH: &str = "/v1-coracle/snapshots";

#[tokio::test]
async fn only_administrators_can_use_snapshots() {
    let api = Api::start().await;
    let request = json!({ "name": "before-upgrade", "retention": 2 });
    assert_eq!(api.get(PATH).await.expect(200)["snapshots"], json!([]));
    assert_eq!(api.send_json("DELETE", PATH, &request).await.expect(200)["deleted"][0], "before-upgrade-2");
    assert_eq!(api.delete(&format!("{PATH}/x-n-1")).await.expect(200)["deleted"][0], "x-n-1");
    assert_eq!(api.get(&format!("{PATH}/x-n-1")).await.code, 405);
    assert_eq!(api.get(&format!("{PATH}/a/b")).await.code, 404);

    let asked = api.request("POST", PATH).body(request.to_string().into()).unwrap();
    let mut lines = Events::of(api.send(asked).await);
    assert_eq!(lines.next().await.unwrap()["progress"]["objects"], 1);
    assert_eq!(lines.next().await.unwrap()["snapshots"][0], "before-upgrade");
    assert!(lines.next().await.is_none());

    let others = [
        UserInfo::anonymous(),
        UserInfo::new("coracle:server", ["system:authenticated"]),
        UserInfo::new("system:node:n", ["system:nodes", "system:authenticated"]),
        UserInfo::new("system:kube-controller-manager", ["system:authenticated"]),
    ];
    for user in others {
        let other = api.as_user(user.clone());
        assert_eq!(other.get(PATH).await.code, 403, "{user:?}");
        assert_eq!(other.post(PATH, &request).await.code, 403, "{user:?}");
        assert_eq!(other.delete(&format!("{PATH}/x-n-1")).await.code, 403, "{user:?}");
    }
}

#[tokio::test]
async fn saving_reports_progress_and_a_final_error() {
    let api = Api::start().await;
    let path = format!("{PATH}?timeout=1ms");
    for (name, field, expected) in
        [("nightly", "snapshots", json!(["nightly"])), ("full-disk", "kind", json!("Status"))]
    {
        let asked = api.request("POST", &path).body(json!({ "name": name }).to_string().into()).unwrap();
        let mut lines = Events::of(api.send(asked).await);
        assert_eq!(lines.next().await.unwrap()["progress"]["objects"], 1, "{name}");
        assert_eq!(lines.next().await.unwrap()[field], expected, "{name}");
    }
    let asked = api.request("POST", PATH).body(json!({ "name": "late" }).to_string().into()).unwrap();
    let mut lines = Events::of(api.send(asked).await);
    api.shutdown.trigger();
    while let Some(line) = lines.next().await {
        assert!(line["snapshots"].is_null(), "shutdown does not wait for a snapshot");
    }
}
