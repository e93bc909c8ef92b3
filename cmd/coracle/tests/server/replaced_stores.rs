//! No restore deletes the only copy of a store, and `backup test` passes no PVC without a backup.

use serde_json::json;

use crate::lab::{LabServer, write};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn first_word(said: &str) -> &str {
    said.split(' ').next().unwrap()
}

#[tokio::test]
async fn a_second_restore_keeps_the_newest_state() {
    let mut lab = LabServer::start().await;
    // The replaced stores stay in the data directory, wherever the other snapshots go.
    write(&lab.path(crate::running::CONFIG), "snapshot-dir: elsewhere\n");
    lab.restart("data").await;
    let monday = lab.run("snapshot save --data-dir=data --name=monday").unwrap();
    lab.send("POST", CONFIG_MAPS, json!({"metadata": {"name": "tuesday"}})).await;
    let tuesday = lab.run("snapshot save --data-dir=data --name=tuesday").unwrap();
    lab.send("POST", CONFIG_MAPS, json!({"metadata": {"name": "today"}})).await;

    let mut replaced = Vec::new();
    for snapshot in [&tuesday, &monday] {
        lab.stop();
        let said = lab.run(&format!("snapshot restore {} --data-dir=data", first_word(snapshot))).unwrap();
        replaced.push(said.split('`').find_map(|command| command.strip_prefix("coracle recover ")).unwrap().to_owned());
        lab.restart("data").await;
    }
    let listed = lab.run("backup ls --data-dir=data").unwrap();
    assert!(replaced.iter().all(|name| listed.contains(name)), "{listed}");
    assert!(lab.run(&format!("snapshot export {} --data-dir=data", replaced[0])).unwrap().contains("name: today"));
    assert!(
        lab.run(&format!("recover {} --data-dir=data --dry-run", replaced[0])).unwrap().contains("gets the store in")
    );

    lab.run(&format!("backup delete {} --data-dir=data --yes", replaced[0])).unwrap();
    let listed = lab.run("backup ls --data-dir=data").unwrap();
    assert!(!listed.contains(&replaced[0]) && listed.contains(&replaced[1]), "{listed}");
}

#[tokio::test]
async fn a_pvc_without_a_backup_fails_the_test_until_that_is_accepted() {
    const VOLUMES: &str = "/api/v1/persistentvolumes";
    const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
    let lab = LabServer::start().await;
    let (modes, size) = (["ReadWriteOnce"], json!({"storage": "1Gi"}));
    let spec = json!({"accessModes": modes, "capacity": size, "nfs": {"server": "nas.invalid", "path": "/a"},
        "claimRef": {"namespace": "default", "name": "data"}});
    let mut volume = lab.send("POST", VOLUMES, json!({"metadata": {"name": "share"}, "spec": spec})).await;
    volume["status"] = json!({"phase": "Bound"});
    lab.send("PUT", &format!("{VOLUMES}/share/status"), volume).await;
    let spec = json!({"accessModes": modes, "resources": {"requests": size}, "volumeName": "share"});
    let mut claim = lab.send("POST", CLAIMS, json!({"metadata": {"name": "data"}, "spec": spec})).await;

    let test = || lab.run("snapshot save --data-dir=data").and_then(|_| lab.run("backup test data/snapshots"));
    let error = test().unwrap_err();
    assert!(error.contains("have no backup, or get no more: default/data"), "{error}");

    claim["metadata"]["annotations"] = json!({"coracle.io/backup": "none"});
    lab.send("PUT", &format!("{CLAIMS}/data"), claim).await;
    test().unwrap();
}
