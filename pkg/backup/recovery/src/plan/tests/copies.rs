//! A copy in another namespace must have no way to the original.

use apimachinery::decode::decode_yaml_documents;
use apimachinery::meta::ObjectExt as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Shop, at, name};
use crate::error::RecoveryError;
use crate::plan::application::Application;
use crate::plan::data::DataTarget;
use crate::plan::goal::UndoGoal;
use crate::plan::helm;
use crate::plan::objects::{ObjectName, ObjectSet, as_written};
use crate::plan::writes::ObjectAction::Create;

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";

struct Trial {
    goal: UndoGoal,
    notes: String,
}

impl Trial {
    /// The object as the recovery would create it.
    fn get(&self, text: &str) -> Option<Value> {
        self.goal.application.objects.get(&ObjectName { namespace: "trial".into(), ..name(text) }).map(as_written)
    }

    fn starts_wiki(&self) -> bool {
        let starts = self.get("deployment/wiki").unwrap()["spec"]["replicas"] == 1;
        assert_eq!(starts, !self.goal.running(&ObjectSet::default()).is_empty(), "only what starts is expected to run");
        assert_eq!(starts, !self.notes.contains("deployment/wiki stays at 0"), "{}", self.notes);
        starts
    }
}

impl Shop {
    fn try_copy(&self, text: &str) -> Result<Trial, RecoveryError> {
        let mut goal = UndoGoal::new(Application::find(&self.live, &name(text)).unwrap(), at(1000), DataTarget::Newest);
        let notes = goal.copy_into("trial", &self.live, false)?.join("\n");
        Ok(Trial { goal, notes })
    }

    fn copy(&self) -> Trial {
        self.try_copy("release/wiki").unwrap()
    }

    fn with_wiki_pod(spec: &Value) -> Self {
        let mut shop = Self::new();
        shop.patch("deployment/wiki", &json!({"spec": {"template": {"spec": spec}}, "status": {"readyReplicas": 1}}));
        shop
    }

    /// Adds an object to the release, and returns it.
    fn install(&mut self, api_version: &str, kind: &str, mut object: Value) -> Value {
        (object["apiVersion"], object["kind"]) = (api_version.into(), kind.into());
        let annotations = json!({"meta.helm.sh/release-name": "wiki", helm::RELEASE_NAMESPACE: "shop"});
        object["metadata"] = json!({"namespace": "shop", "name": "extra", "annotations": annotations});
        self.write(object.clone());
        object
    }
}

fn mounting(mut source: Value, is_read_only: bool) -> Value {
    source["name"] = "v".into();
    json!({"volumes": [source], "containers": [{"volumeMounts": [{"name": "v", "readOnly": is_read_only}]}]})
}

fn with_variable(name: &str, value: &str) -> Value {
    json!({"containers": [{"env": [{"name": name, "value": value}]}]})
}

fn ingress(host: &str) -> Value {
    json!({"spec": {"rules": [{"host": host}]}})
}

#[test]
fn a_copy_takes_nothing_from_its_original() {
    let mut shop = Shop::new();
    let wiki = Application::find(&shop.live, &name("release/wiki")).unwrap();
    let mut goal = UndoGoal::new(wiki.clone(), at(1000), DataTarget::Newest);
    assert_eq!(goal.copy_into("trial", &shop.live, false).unwrap().len(), 2);

    for (action, object) in shop.plan(&goal, &[]).steps {
        let text = helm::decode(&object.body).unwrap_or_else(|| object.body.clone()).to_string();
        assert!(action == Create && text.contains("trial"), "{text}");
        assert!(!["\"shop", "ClusterRole", "30080", "10.43", "pvc-1"].iter().any(|part| text.contains(part)), "{text}");
        shop.write(object.body);
    }
    let again = UndoGoal::new(wiki, at(1000), DataTarget::Newest).copy_into("trial", &shop.live, false);
    assert!(matches!(again, Err(RecoveryError::Occupied(_))));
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
    let volume = |name: &str, path: &str| {
        let spec = json!({"storageClassName": "fast", "nfs": {"server": "nas", "path": path}});
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    };
    for (path, starts) in [("/wiki/", false), ("/spare", true)] {
        let mut shop = Shop::with_wiki_pod(&json!({}));
        let mut bound = volume("pvc-1", "/wiki");
        bound["spec"]["claimRef"] = json!({"namespace": "shop", "name": "wiki"});
        bound["status"]["phase"] = "Bound".into();
        shop.write(bound);
        shop.write(volume("free", path));
        let trial = shop.copy();
        assert_eq!((trial.starts_wiki(), trial.notes.contains("the PVC shop/wiki")), (starts, !starts), "{path}");
    }

    let mut shop = Shop::with_wiki_pod(&json!({}));
    shop.write(volume("pvc-1", "/wiki"));
    assert!(!shop.copy().starts_wiki(), "somebody has freed the original's own volume");

    for (pattern, starts) in [("${pvc.metadata.name}", false), ("${pvc.metadata.namespace}/data", true)] {
        let mut shop = Shop::with_wiki_pod(&json!({}));
        shop.patch("/storageclass/fast", &json!({"parameters": {"subDir": pattern}}));
        assert_eq!(shop.copy().starts_wiki(), starts, "{pattern}");
    }
}

#[test]
fn a_name_is_rewritten_if_that_is_certain_and_otherwise_stops_its_workload() {
    for (variable, value, expected) in [
        ("DB", "wiki.shop.svc.cluster.local.", Some("wiki.trial.svc.cluster.local.")),
        ("DB", "u:p@db-0.db.Shop.svc:5432,ü x.shop.svc", Some("u:p@db-0.db.trial.svc:5432,ü x.trial.svc")),
        ("DB", "http://orders.shop/api", Some("http://orders.trial/api")),
        ("DB", "$(NAME).shop.svc", Some("$(NAME).trial.svc")),
        ("DB", "shop", Some("shop")),
        ("URL", "https://example.shop/workshop.svc", Some("https://example.shop/workshop.svc")),
        ("API", "10.43.0.90", Some("10.43.0.90")),
        ("DB", "orders.shop", None),
        ("DB", "$(NAME).shop", None),
        ("DB", "10-42-0-7.shop.pod.cluster.local", None),
        ("DB", "10.43.0.9:80", None),
        ("DB", "node-1:30080", None),
        ("DB", "postgres.databases.svc", None),
        ("DB", "[fd00::9]:80", None),
        ("DB_NAMESPACE", "shop", None),
        ("API", "https://shop.example.com/api", None),
    ] {
        let mut shop = Shop::with_wiki_pod(&with_variable(variable, value));
        shop.install("networking.k8s.io/v1", "Ingress", ingress("shop.example.com"));
        let metadata = json!({"namespace": "databases", "name": "postgres"});
        shop.write(
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"clusterIPs": ["fd00::9"]}}),
        );

        let trial = shop.copy();
        let wiki = trial.get("deployment/wiki").unwrap();
        let found = wiki.pointer("/spec/template/spec/containers/0/env/0/value").and_then(Value::as_str);
        assert_eq!(found.filter(|_| trial.starts_wiki()), expected, "{value}: {}", trial.notes);
    }
}

#[test]
fn configuration_is_read_too_and_no_note_shows_a_secret() {
    let container = json!({"args": ["--db", "wiki.shop.svc"], "envFrom": [{"secretRef": {"name": "extra"}}]});
    let mut shop = Shop::with_wiki_pod(&json!({"containers": [container]}));
    let secret = |text: &[u8]| json!({"data": {"name": STANDARD.encode(text)}});
    shop.install("v1", "Secret", secret(b"pg://me:hunter2@orders.shop:5432"));
    shop.patch("cm/shared", &json!({"data": {"file": "host = wiki.shop.svc\n"}}));

    let trial = shop.copy();
    assert!(trial.starts_wiki() && trial.notes.contains("orders.shop") && !trial.notes.contains("hunter2"));
    assert_eq!(trial.get("secret/extra").unwrap()["data"], secret(b"pg://me:hunter2@orders.trial:5432")["data"]);
    assert_eq!(trial.get("cm/shared").unwrap()["data"]["file"], "host = wiki.trial.svc\n");
    assert!(trial.get("deployment/wiki").unwrap().to_string().contains("wiki.trial.svc"));

    shop.install("v1", "Secret", secret(b"\xff wiki.shop.svc"));
    assert!(!shop.copy().starts_wiki(), "a binary file cannot be rewritten");
    shop.install("v1", "Secret", secret(b"none"));

    let mut present = shop.live.get(&name("cm/shared")).unwrap().clone();
    present["metadata"]["namespace"] = "trial".into();
    shop.write(present);
    assert!(!shop.copy().starts_wiki(), "the new namespace keeps its own ConfigMap");
}

#[test]
fn a_copy_takes_no_visitor_from_the_original() {
    let mut shop = Shop::with_wiki_pod(&json!({"containers": [{"ports": [{"containerPort": 80, "hostPort": 8080}]}]}));
    shop.patch("service/wiki", &json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}}));
    shop.install("networking.k8s.io/v1", "Ingress", ingress("shop.example.com"));
    shop.install(GATEWAY_API, "HTTPRoute", json!({"spec": {"hostnames": ["api.example.com"]}}));
    shop.install("v1", "Service", json!({"spec": {"type": "ExternalName", "externalName": "db.example.com"}}));

    let trial = shop.copy();
    for text in ["ingress/extra", "httproute.gateway.networking.k8s.io/extra", "service/extra"] {
        assert!(trial.get(text).is_none() && trial.notes.contains(&format!("gets no {text}")), "{}", trial.notes);
    }
    assert!(trial.starts_wiki() && !trial.get("deployment/wiki").unwrap().to_string().contains("hostPort"));
    assert_eq!(
        trial.get("service/wiki").unwrap()["spec"],
        json!({"type": "ClusterIP", "selector": {"app": "wiki"}, "ports": [{"port": 80}]})
    );
    assert!(matches!(shop.try_copy("ingress/extra"), Err(RecoveryError::UnsafeCopy { .. })));
    assert!(!Shop::with_wiki_pod(&json!({"hostNetwork": true})).copy().starts_wiki());

    // Once the original's Ingress is gone, its host is free, unless another route has it.
    let saved = Application::find(&shop.live, &name("release/wiki")).unwrap();
    let has_ingress =
        |shop: &Shop| saved.copied_into("trial", &shop.live).unwrap().0.own.iter().any(|it| it.kind == "ingress");
    shop.live.set(name("ingress/extra"), None);
    assert!(has_ingress(&shop));
    shop.patch("ingress/orders", &ingress("*.example.com"));
    assert!(!has_ingress(&shop));
}

#[test]
fn helm_agrees_with_the_copy() {
    let mut shop = Shop::with_wiki_pod(&json!({"hostNetwork": true}));
    let job = |pod: Value| json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": {"spec": pod}}});
    let objects = [
        shop.install("networking.k8s.io/v1", "Ingress", ingress("shop.example.com")),
        shop.install("batch/v1", "CronJob", json!({"spec": {"jobTemplate": job(json!({}))}})),
        shop.live.get(&name("deployment/wiki")).unwrap().clone(),
    ];
    let hooks = [with_variable("DB", "wiki.shop.svc"), mounting(json!({"hostPath": {"path": "/srv"}}), false)];
    let record = shop.live.get(&name("secret/sh.helm.release.v1.wiki.v1")).unwrap().clone();
    let mut release = helm::decode(&record).unwrap();
    release["manifest"] = objects.map(|object| format!("---\n{object}\n")).concat().into();
    release["hooks"] = json!(hooks.map(|pod| json!({"name": "clean", "manifest": job(pod).to_string()})));
    release["config"] = json!({"db": "wiki.shop.svc"});
    shop.write(helm::encode(&record, &release).unwrap());

    let trial = shop.copy();
    assert_eq!(trial.get("cronjob/extra").unwrap()["spec"]["suspend"], true);
    assert!(trial.notes.contains("cronjob/extra is suspended") && trial.notes.contains("lacks Helm's hook clean"));
    let release = helm::decode(&trial.get("secret/sh.helm.release.v1.wiki.v1").unwrap()).unwrap();
    let manifest = decode_yaml_documents(release.str_at("manifest")).unwrap();
    let [cron_job, wiki] = &manifest[..] else { panic!("{manifest:?}") };
    assert_eq!((&cron_job["spec"]["suspend"], &wiki["spec"]["replicas"]), (&json!(true), &json!(0)));
    assert!(release.array_at("hooks").len() == 1 && !release.to_string().contains("shop.svc"), "{release}");
}

#[test]
fn nothing_in_the_copy_starts_what_must_stay_stopped() {
    let owned = json!({"metadata": {"ownerReferences": [{"apiVersion": "example.com/v1", "kind": "Db", "name": "extra", "controller": true}]}});
    for (pod, has_operator) in [(json!({"hostNetwork": true}), false), (with_variable("NAMESPACE", "shop"), true)] {
        let mut shop = Shop::with_wiki_pod(&pod);
        shop.install("example.com/v1", "Db", json!({"spec": {"source": {"namespace": "shop"}}}));
        shop.install("keda.sh/v1", "ScaledObject", json!({"spec": {"scaleTargetRef": {"name": "wiki"}}}));
        shop.install("helm.cattle.io/v1", "HelmChart", json!({"spec": {}}));
        shop.patch("deployment/wiki", &owned);

        let trial = shop.copy();
        assert!(!trial.starts_wiki());
        assert_eq!(
            [trial.get("scaledobject.keda.sh/extra"), trial.get("helmchart.helm.cattle.io/extra")],
            [None, None]
        );
        let source = trial.get("db.example.com/extra").map(|db| db["spec"]["source"]["namespace"].clone());
        assert_eq!(source, has_operator.then(|| "trial".into()), "{}", trial.notes);
    }
}
