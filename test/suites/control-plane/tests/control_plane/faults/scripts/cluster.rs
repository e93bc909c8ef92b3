//! Namespaces, accounts, nodes and what spans the cluster.

use serde_json::json;

use super::{CORE, PODS, Script, named, pod_spec};

const MAPS: &str = "/api/v1/namespaces/CASE/configmaps";

pub fn all() -> Vec<Script> {
    vec![
        namespace(),
        garbage(),
        account(),
        root_certificate(),
        token(),
        aggregated_role(),
        bootstrap_token(),
        admission_policy(),
        quota(),
        migration(),
    ]
}

fn namespace() -> Script {
    let inner = "/api/v1/namespaces/CASE-inner";
    Script::new("namespace-controller")
        .create("/api/v1/namespaces", json!({ "metadata": { "name": "CASE-inner" } }))
        .create(&format!("{inner}/pods"), named("web", pod_spec()))
        .create(&format!("{inner}/secrets"), json!({ "metadata": { "name": "s" } }))
        .delete(inner)
        .until_gone(inner)
}

/// Pods go with their ReplicaSet.
fn garbage() -> Script {
    let sets = "/apis/apps/v1/namespaces/CASE/replicasets";
    Script::new("garbage-collector-controller")
        .create(sets, named("web", super::workload(2)))
        .until_count(PODS, 2, json!({}))
        .delete(&format!("{sets}/web"))
        .until_count(PODS, 0, json!({}))
}

fn account() -> Script {
    let account = format!("{CORE}/serviceaccounts/default");
    Script::new("service-account-controller")
        .create(MAPS, json!({ "metadata": { "name": "m" } }))
        .until(&account, json!({}))
        .delete(&account)
        .until(&account, json!({}))
}

fn root_certificate() -> Script {
    let map = format!("{MAPS}/kube-root-ca.crt");
    Script::new("root-ca-cert-publisher")
        .create(MAPS, json!({ "metadata": { "name": "m" } }))
        .until(&map, json!({}))
        .merge(&map, json!({ "data": { "ca.crt": null, "other": "x" } }))
        .until(&map, json!({ "data": { "other": null } }))
}

fn token() -> Script {
    let annotations = json!({ "kubernetes.io/service-account.name": "deployer" });
    let secret = json!({ "type": "kubernetes.io/service-account-token", "metadata": { "name": "t", "annotations": annotations } });
    Script::new("tokens-controller")
        .create(&format!("{CORE}/serviceaccounts"), json!({ "metadata": { "name": "deployer" } }))
        .create(&format!("{CORE}/secrets"), secret)
        // A Secret is deleted with its account, and does not come back with the next one.
        .until_gone_or(&format!("{CORE}/secrets/t"), json!({ "data": { "token": "*" } }))
}

fn aggregated_role() -> Script {
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let rule = json!({ "apiGroups": [""], "resources": ["pods"], "verbs": ["get"] });
    let selector = json!({ "clusterRoleSelectors": [{ "matchLabels": { "for": "CASE" } }] });
    Script::new("clusterrole-aggregation-controller")
        .create(roles, json!({ "metadata": { "name": "CASE" }, "aggregationRule": selector, "rules": [] }))
        .create(roles, json!({ "metadata": { "name": "CASE-part", "labels": { "for": "CASE" } }, "rules": [rule] }))
        .until(&format!("{roles}/CASE"), json!({ "rules": [rule] }))
}

fn bootstrap_token() -> Script {
    let secrets = "/api/v1/namespaces/kube-system/secrets";
    let data =
        json!({ "token-id": "abcdef", "token-secret": "0123456789abcdef", "expiration": "2020-01-01T00:00:00Z" });
    let secret = json!({ "type": "bootstrap.kubernetes.io/token", "metadata": { "name": "CASE" }, "stringData": data });
    Script::new("token-cleaner-controller").create(secrets, secret).until_gone(&format!("{secrets}/CASE"))
}

fn admission_policy() -> Script {
    let policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
    let rule =
        json!({ "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"], "operations": ["CREATE"] });
    let spec = json!({
        "matchConstraints": { "resourceRules": [rule] }, "validations": [{ "expression": "object.spec.replicas > 'a'" }],
    });
    Script::new("validatingadmissionpolicy-status")
        .create(policies, named("CASE", spec))
        .until(&format!("{policies}/CASE"), json!({ "status": { "observedGeneration": 1 } }))
}

/// Admission counts what is created, and the controller what is gone.
fn quota() -> Script {
    let secrets = format!("{CORE}/secrets");
    let quota = format!("{CORE}/resourcequotas/q");
    let used = |number: &str| json!({ "status": { "used": { "secrets": number } } });
    Script::new("resourcequota-controller")
        .create(&format!("{CORE}/resourcequotas"), named("q", json!({ "hard": { "secrets": "5" } })))
        .until(&quota, used("0"))
        .create(&secrets, json!({ "metadata": { "name": "a" } }))
        .create(&secrets, json!({ "metadata": { "name": "b" } }))
        .until(&quota, used("2"))
        .delete(&format!("{secrets}/a"))
        .until(&quota, used("1"))
}

/// The objects of a definition are rewritten in its new version, and the old one can go.
fn migration() -> Script {
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let definition = format!("{definitions}/things.CASE.test");
    let migrations = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
    let things = "/apis/CASE.test/v1/namespaces/CASE/things";
    let versions = |storage: &str| {
        let schema = json!({ "openAPIV3Schema": { "type": "object" } });
        let version = |name| json!({ "name": name, "served": true, "storage": name == storage, "schema": schema });
        json!(["v1", "v2"].map(version))
    };
    let names = json!({ "plural": "things", "singular": "thing", "kind": "Thing" });
    let spec = json!({ "group": "CASE.test", "scope": "Namespaced", "names": names, "versions": versions("v1") });
    let thing = json!({ "apiVersion": "CASE.test/v1", "kind": "Thing", "metadata": { "name": "t" } });
    let resource = json!({ "group": "CASE.test", "resource": "things" });
    let ended = json!([{ "type": "Running", "status": "False" }, { "type": "Succeeded", "status": "True" }]);
    Script::new("storage-version-migrator-controller")
        .give(definitions, named("things.CASE.test", spec))
        .until_count(things, 0, json!({}))
        .give(things, thing)
        .merge(&definition, json!({ "spec": { "versions": versions("v2") } }))
        .until(&definition, json!({ "status": { "storedVersions": ["v1", "v2"] } }))
        .create(migrations, named("CASE", json!({ "resource": resource })))
        .until(&format!("{migrations}/CASE"), json!({ "status": { "conditions": ended } }))
        .until(&definition, json!({ "status": { "storedVersions": ["v2"] } }))
}
