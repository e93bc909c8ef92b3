//! Revocations last, a key file takes effect by itself, and a retirement names the holders of old tokens.

use std::fs;

use serde_json::json;

use crate::lab::{LabServer, write};
use crate::running::{CONFIG, get, until};

/// Whether the server accepts the credentials of an earlier kubeconfig. Its port has changed since.
async fn accepts(lab: &LabServer, kubeconfig: &str) -> bool {
    let address = |text: &str| text.lines().find(|line| line.contains("https://")).unwrap().to_owned();
    let present = fs::read_to_string(lab.path("kubeconfig")).unwrap();
    write(&lab.path("copy"), &kubeconfig.replace(&address(kubeconfig), &address(&present)));

    match get(&client::from_kubeconfig(&lab.path("copy")).await.unwrap(), "/api/v1/nodes").await {
        Err(kube::Error::Api(status)) if status.code == 401 => false,
        answer => answer.map(|_| true).unwrap(),
    }
}

#[tokio::test]
async fn a_restore_keeps_kubeconfigs_revoked() {
    for command in ["revoke-admin", "rotate-ca"] {
        let mut lab = LabServer::start().await;
        let leaked = fs::read_to_string(lab.path("kubeconfig")).unwrap();
        let saved = lab.run("snapshot save --data-dir=data").unwrap();
        let among_later_ones = saved.split(' ').next().unwrap();
        fs::copy(among_later_ones, lab.path("alone")).unwrap();
        lab.run(&format!("certificate {command}")).unwrap();
        let renewed = fs::read_to_string(lab.path("kubeconfig")).unwrap();

        for (snapshot, data, knows) in
            [("alone", "data", true), (among_later_ones, "new", true), ("alone", "blank", false)]
        {
            lab.stop();
            lab.run(&format!("snapshot restore {snapshot} --data-dir={data}")).unwrap();
            lab.restart(data).await;

            assert_eq!(accepts(&lab, &leaked).await, !knows, "{command}, {data}");
            assert!(!knows || accepts(&lab, &renewed).await, "{command}, {data}");
        }
    }
}

/// Whether the server takes this bearer token for somebody's.
async fn knows(lab: &LabServer, token: &str) -> bool {
    let review = json!({ "spec": { "token": token.trim().rsplit(':').next() } });
    lab.send("POST", "/apis/authentication.k8s.io/v1/tokenreviews", review).await["status"]["authenticated"] == true
}

#[tokio::test]
async fn a_restore_keeps_tokens_revoked() {
    let mut lab = LabServer::start().await;
    lab.send("POST", "/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "robot"}})).await;
    let of_account =
        lab.send("POST", "/api/v1/namespaces/default/serviceaccounts/robot/token", json!({"spec": {}})).await;
    let [deleted, kept] = [(); 2].map(|()| lab.run("token create").unwrap());
    let of_servers = fs::read_to_string(lab.path("data/server/token")).unwrap();
    let leaked = [&of_servers, &deleted, of_account["status"]["token"].as_str().unwrap()];
    let saved = lab.run("snapshot save --data-dir=data").unwrap();
    let among_later_ones = saved.split(' ').next().unwrap();
    fs::copy(among_later_ones, lab.path("alone")).unwrap();

    lab.run("token rotate --data-dir=data").unwrap();
    let renewed = fs::read_to_string(lab.path("data/server/token")).unwrap();
    lab.run(&format!("token delete {}", deleted.trim())).unwrap();
    lab.run("certificate rotate-service-account-key").unwrap();
    lab.run("certificate retire-service-account-keys").unwrap();
    let newest = lab.run("snapshot save --data-dir=data").unwrap();
    fs::copy(newest.split(' ').next().unwrap(), lab.path("newest")).unwrap();
    fs::create_dir(lab.path("apart")).unwrap();
    fs::rename(lab.path("alone"), lab.path("apart/alone")).unwrap();

    // The last restore finds the old tokens on its machine, and must not take them for later ones.
    for (snapshot, data, is_revoked) in [
        ("apart/alone", "data", true),
        (among_later_ones, "new", true),
        ("apart/alone", "blank", false),
        ("newest", "blank", true),
    ] {
        lab.stop();
        lab.run(&format!("snapshot restore {snapshot} --data-dir={data}")).unwrap();
        lab.restart(data).await;

        for (number, token) in leaked.into_iter().enumerate() {
            assert_eq!(knows(&lab, token).await, !is_revoked, "token {number} after {snapshot} in {data}");
        }
        assert!(knows(&lab, &renewed).await == is_revoked && knows(&lab, &kept).await, "{snapshot} in {data}");
    }
}

#[tokio::test]
async fn a_new_key_file_needs_no_command() {
    let mut lab = LabServer::start().await;
    write(&lab.path("keys"), &format!("{}=\n", "A".repeat(43)));
    write(&lab.path(CONFIG), "secrets-encryption-key-file: keys");
    lab.restart("data").await;

    let kept = || fs::read_to_string(lab.path("data/server/tls/secrets.keys")).unwrap();
    until("the data directory has only the key's ID", async || !kept().contains(' ')).await;
    let status = lab.run("secrets-encrypt status --require-encryption").unwrap();
    assert!(status.contains("key file") && !status.contains("earlier key"), "{status}");

    // Scripts run this command after they have given the servers a key file.
    lab.run("secrets-encrypt rotate-keys").unwrap();
    assert!(lab.run("secrets-encrypt rotate-keys").unwrap_err().contains("append a new one"));
}

#[tokio::test]
async fn retiring_a_key_names_the_pods_that_may_hold_its_tokens() {
    const RETIRE: &str = "certificate retire-service-account-keys";
    let lab = LabServer::start().await;
    lab.send("POST", "/api/v1/namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}})).await;
    let pod =
        json!({"metadata": {"name": "web"}, "spec": {"nodeName": "a", "containers": [{"name": "a", "image": "a"}]}});
    lab.send("POST", "/api/v1/namespaces/default/pods", pod).await;
    lab.run("certificate rotate-service-account-key").unwrap();

    let warning = lab.run(RETIRE).unwrap();
    assert!(warning.contains("Pod default/web: until 2"), "{warning}");
    assert!(!lab.run("certificate check").unwrap().contains("earlier ServiceAccount keys"));

    lab.run("certificate rotate-service-account-key").unwrap();
    lab.send("DELETE", "/api/v1/namespaces/default/pods/web", json!({"gracePeriodSeconds": 0})).await;
    assert!(!lab.run(RETIRE).unwrap().contains("old tokens"));
}
