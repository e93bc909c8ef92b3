//! A write counts for the very next request, which may go to another server. Kubernetes promises this only after a
//! delay, because its authorizers and admission plugins read caches.

use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{CONFIG_MAP, Kind, RESOURCE_QUOTA, SERVICE_ACCOUNT};
use crate::must::{must, must_refuse};

tests!(next_request: has_the_new_role, has_the_new_account, has_the_new_quota);

const ROUNDS: usize = 10;
const ROLE_BINDING: Kind = Kind::namespaced("rbac.authorization.k8s.io/v1", "RoleBinding", "rolebindings");
const TOKEN_REVIEW: Kind = Kind::cluster("authentication.k8s.io/v1", "TokenReview", "tokenreviews");

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

async fn has_the_new_role(cluster: &Cluster) -> anyhow::Result<()> {
    let bindings = cluster.of(ROLE_BINDING);
    let binding = json!({
        "metadata": {"name": "reader"}, "subjects": [{"kind": "User", "name": "reader"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
    });
    let maps = cluster.of(CONFIG_MAP);
    let read = async || cluster.request("GET", maps.path(), &[("Impersonate-User", "reader")], Vec::new()).await;
    for _ in 0..ROUNDS {
        bindings.create(&binding).await?;
        read().await?;
        bindings.delete("reader").await?;
        must_refuse(read().await, 403, "a read after the role was revoked")?;
    }
    Ok(())
}

async fn has_the_new_account(cluster: &Cluster) -> anyhow::Result<()> {
    let accounts = cluster.of(SERVICE_ACCOUNT);
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    for _ in 0..ROUNDS {
        accounts.create(&named("robot")).await?;
        let issued = accounts.sub("token").create_for("robot", &request).await?;
        let review = json!({"spec": {"token": issued["status"]["token"]}});
        let status = cluster.of(TOKEN_REVIEW).create(&review).await?["status"].take();
        must(status["authenticated"] == true, "a new token MUST be valid", &status)?;
        accounts.delete("robot").await?;
        let status = cluster.of(TOKEN_REVIEW).create(&review).await?["status"].take();
        must(status["authenticated"] != true, "a token MUST end with its account", &status)?;
    }
    Ok(())
}

async fn has_the_new_quota(cluster: &Cluster) -> anyhow::Result<()> {
    let quotas = cluster.of(RESOURCE_QUOTA);
    let maps = cluster.of(CONFIG_MAP);
    // The quota would refuse it.
    maps.until("kube-root-ca.crt", "every namespace MUST get the CA", |_| true).await?;
    for round in 0..ROUNDS {
        let map = named(&format!("round-{round}"));
        quotas.create(&json!({"metadata": {"name": "none"}, "spec": {"hard": {"configmaps": "0"}}})).await?;
        must_refuse(maps.create(&map).await, 403, "an object beyond a new quota")?;
        quotas.delete("none").await?;
        maps.create(&map).await?;
    }
    Ok(())
}
