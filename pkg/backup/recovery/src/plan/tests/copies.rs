//! A copy in another namespace must have no way to the original.

use apimachinery::decode::decode_yaml_documents;
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use super::{Shop, name};
use crate::error::RecoveryError;
use crate::plan::application::Application;
use crate::plan::helm;
use crate::plan::objects::{ObjectName, as_written};

const POLICY: &str = "networkpolicy/coracle-copy";

struct Trial {
    copy: Application,
    notes: String,
}

impl Trial {
    /// The object as the recovery would create it.
    fn get(&self, text: &str) -> Option<Value> {
        self.copy.objects.get(&ObjectName { namespace: "trial".into(), ..name(text) }).map(as_written)
    }

    fn starts_wiki(&self) -> bool {
        let starts = self.get("deployment/wiki").unwrap()["spec"]["replicas"] == 1;
        assert_eq!(starts, !self.notes.contains("deployment/wiki stays at 0"), "{}", self.notes);
        starts
    }
}

impl Shop {
    fn with_wiki_pod(spec: &Value) -> Self {
        let mut shop = Self::new();
        shop.patch("deployment/wiki", &json!({"spec": {"template": {"spec": spec}}}));
        shop.add_node("one", Some("true"));
        shop
    }

    fn try_copy(&self, text: &str) -> Result<Trial, RecoveryError> {
        let (copy, notes) = Application::find(&self.live, &name(text)).unwrap().copied_into("trial", &self.live)?;
        Ok(Trial { copy, notes: notes.join("\n") })
    }

    fn copy(&self) -> Trial {
        self.try_copy("release/wiki").unwrap()
    }

    fn add_node(&mut self, name: &str, enforces: Option<&str>) {
        let metadata = json!({"name": name, "labels": {network_policy::ENFORCED_LABEL: enforces}});
        self.live.add("nodes", json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}));
    }

    fn add_to(&mut self, namespace: &str, api_version: &str, kind: &str, spec: &Value) -> Value {
        let annotations = json!({"meta.helm.sh/release-name": "wiki", helm::RELEASE_NAMESPACE: namespace});
        let metadata = json!({"namespace": namespace, "name": "extra", "annotations": annotations});
        let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec});
        self.live.add("things", object.clone());
        object
    }

    fn add_policy(&mut self, namespace: &str, types: &[&str]) -> Value {
        let spec = json!({"policyTypes": types, "ingress": [{}], "egress": [{}]});
        self.add_to(namespace, "networking.k8s.io/v1", "NetworkPolicy", &spec)
    }
}

fn mounting(mut source: Value, is_read_only: bool) -> Value {
    source["name"] = "v".into();
    json!({"volumes": [source], "containers": [{"volumeMounts": [{"name": "v", "readOnly": is_read_only}]}]})
}

#[test]
fn a_copy_takes_nothing_from_its_original_and_has_a_policy() {
    let trial = Shop::with_wiki_pod(&json!({})).copy();
    for (_, saved) in trial.copy.objects.all() {
        let text = helm::decode(&saved.object).unwrap_or_else(|| as_written(&saved.object)).to_string();
        assert!(text.contains("trial"), "{text}");
        assert!(!["\"shop", "ClusterRole", "30080", "10.43", "pvc-1"].iter().any(|part| text.contains(part)), "{text}");
    }
    assert!(trial.starts_wiki() && trial.get(POLICY).is_some());
    assert!(trial.notes.contains("`kubectl -n trial delete networkpolicy coracle-copy`"), "{}", trial.notes);
}

#[test]
fn a_workload_stays_stopped_where_the_policy_would_not_hold() {
    assert!(!Shop::with_wiki_pod(&json!({"hostNetwork": true})).copy().starts_wiki());
    assert!(!Shop::new().copy().starts_wiki(), "no node is known");
    for enforces in [Some("false"), None] {
        let mut shop = Shop::with_wiki_pod(&json!({}));
        shop.add_node("two", enforces);
        assert!(!shop.copy().starts_wiki());
    }
    for (tier, starts) in [("Admin", false), ("Baseline", true)] {
        let mut shop = Shop::with_wiki_pod(&json!({}));
        let spec = json!({"tier": tier, "egress": [{"action": "Accept"}]});
        shop.add_to("", "policy.networking.k8s.io/v1alpha2", "ClusterNetworkPolicy", &spec);
        assert_eq!(shop.copy().starts_wiki(), starts, "{tier}");
    }
}

#[test]
fn no_other_policy_lets_the_copy_out() {
    let mut shop = Shop::with_wiki_pod(&json!({}));
    shop.add_policy("shop", &["Ingress", "Egress"]);
    let copied = shop.copy().get("networkpolicy/extra").unwrap();
    assert_eq!(copied["spec"], json!({"policyTypes": ["Ingress"], "ingress": [{}]}));
    shop.add_policy("shop", &["Egress"]);
    assert_eq!(shop.copy().get("networkpolicy/extra"), None);

    shop.add_policy("trial", &["Egress"]);
    assert!(matches!(shop.try_copy("release/wiki"), Err(RecoveryError::Occupied(_))));
}

#[test]
fn the_policy_cuts_off_no_workload_of_the_target() {
    let mut shop = Shop::with_wiki_pod(&json!({}));
    let policy = shop.copy().get(POLICY).unwrap();
    shop.add_to("trial", "apps/v1", "Deployment", &json!({}));
    assert!(matches!(shop.try_copy("release/wiki"), Err(RecoveryError::Occupied(_))));
    assert_eq!(shop.try_copy("pvc/wiki").unwrap().get(POLICY), None, "data alone needs no policy");

    shop.live.add("networkpolicies", policy);
    assert!(shop.copy().starts_wiki(), "a copy may join another");
}

#[test]
fn a_workload_that_could_write_to_the_originals_storage_stays_stopped() {
    for (source, is_read_only, starts) in [
        (json!({"hostPath": {"path": "/srv/wiki"}}), false, false),
        (json!({"hostPath": {"path": "/srv/wiki"}}), true, true),
        (json!({"hostPath": {"path": "/run/postgresql"}}), true, false),
        (json!({"hostPath": {"path": "/etc/localtime"}}), false, true),
        (json!({"nfs": {"server": "nas", "path": "/wiki"}}), false, false),
        (json!({"nfs": {"server": "nas", "path": "/wiki", "readOnly": true}}), false, true),
        (json!({"iscsi": {"iqn": "iqn.2030-01.test:a"}}), false, false),
        (json!({"csi": {"driver": "smb"}}), false, false),
        (json!({"ofNextYear": {}}), false, false),
        (json!({"emptyDir": {}}), false, true),
    ] {
        let trial = Shop::with_wiki_pod(&mounting(source.clone(), is_read_only)).copy();
        assert_eq!(trial.starts_wiki(), starts, "{source} {is_read_only}");
    }
}

#[test]
fn a_new_pvc_gets_no_volume_or_directory_of_the_original() {
    for (class, starts) in [("fast", false), ("unused", true)] {
        let mut shop = Shop::with_wiki_pod(&json!({}));
        shop.add_to("", "v1", "PersistentVolume", &json!({"storageClassName": class}));
        assert_eq!(shop.copy().starts_wiki(), starts, "{class}");
    }
    for (pattern, starts) in [("${pvc.metadata.name}", false), ("${pvc.metadata.namespace}/data", true)] {
        let mut shop = Shop::with_wiki_pod(&json!({}));
        shop.patch("/storageclass/fast", &json!({"parameters": {"subDir": pattern}}));
        assert_eq!(shop.copy().starts_wiki(), starts, "{pattern}");
    }
}

#[test]
fn a_copy_takes_no_visitor_and_instructs_no_operator() {
    let mut shop = Shop::with_wiki_pod(&json!({"containers": [{"ports": [{"containerPort": 80, "hostPort": 8080}]}]}));
    shop.patch("service/wiki", &json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}}));
    let kinds = [
        ("networking.k8s.io/v1", "Ingress"),
        ("gateway.networking.k8s.io/v1", "HTTPRoute"),
        ("helm.toolkit.fluxcd.io/v2", "HelmRelease"),
        ("example.com/v1", "Db"),
    ];
    let objects = kinds.map(|(api_version, kind)| shop.add_to("shop", api_version, kind, &json!({})));

    let trial = shop.copy();
    for text in objects.map(|object| ObjectName::of(&object).to_string()) {
        assert!(trial.get(&text).is_none() && trial.notes.contains(&format!("gets no {text}")), "{}", trial.notes);
    }
    assert!(trial.starts_wiki() && !trial.get("deployment/wiki").unwrap().to_string().contains("hostPort"));
    assert_eq!(
        trial.get("service/wiki").unwrap()["spec"],
        json!({"type": "ClusterIP", "selector": {"app": "wiki"}, "ports": [{"port": 80}]})
    );
    assert!(matches!(shop.try_copy("ingress/extra"), Err(RecoveryError::UnsafeCopy { .. })));
}

#[test]
fn helm_agrees_with_the_copy() {
    let mut shop = Shop::with_wiki_pod(&json!({"hostNetwork": true}));
    let job = |pod: Value| json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": pod}}});
    let objects = [
        shop.add_to("shop", "networking.k8s.io/v1", "Ingress", &json!({})),
        shop.add_policy("shop", &["Egress"]),
        shop.add_to("kube-system", "v1", "Service", &json!({})),
        shop.add_to("shop", "batch/v1", "CronJob", &json!({"jobTemplate": job(json!({}))})),
        shop.live.get(&name("deployment/wiki")).unwrap().clone(),
    ];
    let hooks = [json!({}), mounting(json!({"hostPath": {"path": "/srv"}}), false)];
    let record = shop.live.get(&name("secret/sh.helm.release.v1.wiki.v1")).unwrap().clone();
    let mut release = helm::decode(&record).unwrap();
    release["manifest"] = objects.map(|object| format!("---\n{object}\n")).concat().into();
    release["hooks"] = json!(hooks.map(|pod| json!({"name": "clean", "manifest": job(pod).to_string()})));
    shop.live.add("secrets", helm::encode(&record, &release).unwrap());

    let trial = shop.copy();
    assert_eq!(trial.get("cronjob/extra").unwrap()["spec"]["suspend"], true);
    assert!(trial.notes.contains("cronjob/extra is suspended") && trial.notes.contains("lacks Helm's hook clean"));
    let release = helm::decode(&trial.get("secret/sh.helm.release.v1.wiki.v1").unwrap()).unwrap();
    let manifest = decode_yaml_documents(release.str_at("manifest")).unwrap();
    let [cron_job, wiki] = &manifest[..] else { panic!("{manifest:?}") };
    assert_eq!((&cron_job["spec"]["suspend"], &wiki["spec"]["replicas"]), (&json!(true), &json!(0)));
    assert_eq!(release.array_at("hooks").len(), 1, "{release}");
}
