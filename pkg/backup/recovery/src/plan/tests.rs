#![allow(clippy::unwrap_used)] // A failed expectation is what a test is for.

mod backups;
mod copies;
mod holds;

use apimachinery::decode::decode_yaml_documents;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::items;
use client::ObjectKey;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::application::Application;
use super::data::DataTarget;
use super::deletions::GoneObjects;
use super::goal::UndoGoal;
use super::helm;
use super::objects::{NAMESPACE, ObjectName, ObjectSet, STOPPED};
use super::writes::ObjectAction::{self, Create, Delete, Hold, Leave, SetBack, Stop};
use super::writes::WritePlan;

const MANIFEST: &str = "---\napiVersion: v1\nkind: Service\nmetadata: {name: wiki, namespace: shop}\n\
    ---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {name: wiki}\n\
    ---\napiVersion: v1\nkind: ClusterRole\nmetadata: {name: wiki}\n";

fn name(text: &str) -> ObjectName {
    match text.strip_prefix('/') {
        Some(global) => ObjectName::parse(Some(""), global).unwrap(),
        None => ObjectName::parse(Some("shop"), text).unwrap(),
    }
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn names(plan: &WritePlan, action: ObjectAction) -> String {
    Vec::from_iter(plan.objects(action).map(|it| ObjectName::of(&it.body).to_string())).join(" ")
}

/// A cluster in which each write takes a second. The resourceVersion is the time.
struct Shop {
    live: ObjectSet,
    /// The objects of the last backup.
    saved: ObjectSet,
    now: i64,
}

impl Shop {
    fn new() -> Self {
        let mut shop = Self { live: ObjectSet::default(), saved: ObjectSet::default(), now: 1 };
        for object in items(&decode_yaml_documents(include_str!("shop.yaml")).unwrap()[0]) {
            shop.create(object.clone());
        }
        shop.record(1, "deployed");
        shop.now = 1000;
        shop.back_up();
        shop
    }

    /// It keeps outlines, as the readers of backups do.
    fn back_up(&mut self) {
        self.saved = ObjectSet::default();
        for (_, saved) in self.live.all() {
            self.saved.add_outline(&saved.plural, saved.object.clone()).unwrap();
        }
    }

    fn write(&mut self, mut object: Value) {
        object["metadata"]["resourceVersion"] = self.now.to_string().into();
        self.live.add("things", object);
        self.now += 1;
    }

    fn create(&mut self, mut object: Value) {
        object["apiVersion"] = match object.kind() {
            "Deployment" | "StatefulSet" => "apps/v1".into(),
            "Db" => "example.com/v1".into(),
            "Job" => "batch/v1".into(),
            _ => "v1".into(),
        };
        let namespace = if object["global"] == true { "" } else { "shop" };
        object["metadata"] =
            json!({"name": object["name"].take(), "namespace": namespace, "uid": self.now.to_string()});
        if object["release"].is_string() {
            object["metadata"]["annotations"] =
                json!({"meta.helm.sh/release-name": "wiki", helm::RELEASE_NAMESPACE: "shop"});
        }
        self.write(object);
    }

    fn record(&mut self, revision: u32, status: &str) {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": "shop", "labels": {"name": "wiki"}}});
        let release =
            json!({"version": revision, "config": revision, "manifest": MANIFEST, "info": {"status": status}});
        self.write(helm::encode(&secret, &release).unwrap());
    }

    fn patch(&mut self, text: &str, patch: &Value) {
        let mut object = self.live.get(&name(text)).unwrap().clone();
        apimachinery::patch::merge_patch(&mut object, patch).unwrap();
        self.write(object);
    }

    fn upgrade(&mut self, text: &str) {
        self.patch(text, &json!({"spec": {"template": {"spec": {"hostname": self.now}}}}));
    }

    fn delete(&mut self, all: &str) {
        for text in all.split(' ') {
            self.live.set(name(text), None);
        }
    }

    fn saved(&self, names: &str) -> Application {
        Application::find_all(&self.saved, &Vec::from_iter(names.split(' ').map(name))).unwrap()
    }

    /// The user has picked the backup.
    fn goal(&self, names: &str) -> UndoGoal {
        UndoGoal::new(self.saved(names), at(1000), DataTarget::Before(at(1000)))
    }

    /// The user has picked nothing.
    fn missing(&self, names: &str) -> UndoGoal {
        UndoGoal { sets_back: false, ..UndoGoal::new(self.saved(names), at(1000), DataTarget::Newest) }
    }

    fn deletions(&self) -> Vec<String> {
        let mut gone = GoneObjects::default();
        for (_, saved) in self.saved.all().filter(|(name, _)| !self.live.has(name)) {
            gone.note(&saved.plural, saved.object.clone(), at(1000)).unwrap();
        }
        gone.deletions().iter().map(|deletion| deletion.name.to_string()).collect()
    }

    fn plan(&self, goal: &UndoGoal, refilled: &[&str]) -> WritePlan {
        let mut plan = WritePlan::of(goal, &self.live).unwrap();
        plan.hold_workloads(goal, &self.live, &Vec::from_iter(refilled.iter().map(|it| ObjectKey::new("shop", it))));
        plan
    }
}

#[test]
fn a_word_is_an_application_or_a_path() {
    let parsed = |namespace, text| ObjectName::parse(namespace, text).map(|name| name.command());
    for word in ["deploy/wiki", "Deployments/wiki", "deployment.apps/wiki"] {
        assert_eq!(parsed(None, word).unwrap(), "coracle recover -n default deployment/wiki");
    }
    assert_eq!(parsed(Some("a"), "role/x; it's").unwrap(), r#"coracle recover -n a "role/x; it's""#);
    assert_eq!(parsed(None, "saved/monday"), None);
    for path in ["monday", "./monday", "/monday", "s3://bucket/monday", "pvc/"] {
        assert_eq!(parsed(Some("a"), path), None, "{path}");
    }
}

#[test]
fn an_uninstalled_release_returns_whole_and_sets_nothing_back() {
    let mut shop = Shop::new();
    shop.delete("service/wiki deployment/wiki /clusterrolebinding/wiki /clusterrole/wiki pvc/wiki secret/sh.helm.release.v1.wiki.v1");
    assert_eq!(shop.deletions(), ["release/wiki"]);

    shop.delete("/storageclass/fast /storageclass/unused");
    shop.upgrade("sts/orders");
    shop.patch("cm/shared", &json!({"data": {"colour": "blue"}}));
    let plan = shop.plan(&shop.missing("release/wiki"), &["wiki"]);
    assert_eq!(
        names(&plan, Create),
        "storageclass/fast secret/sh.helm.release.v1.wiki.v1 pvc/wiki service/wiki clusterrole/wiki clusterrolebinding/wiki deployment/wiki"
    );
    assert_eq!([SetBack, Hold, Leave].map(|action| names(&plan, action)), ["", "", "configmap/shared"]);
    assert_eq!(
        Vec::from_iter(plan.claims.iter().map(|it| (&*it.key.name, &it.target))),
        [("wiki", &DataTarget::Newest)]
    );
}

#[test]
fn a_workload_returns_with_what_was_deleted_just_before_it() {
    let mut shop = Shop::new();
    shop.delete("ingress/orders service/orders");
    let mut application = Application::find(&shop.live, &name("sts/orders")).unwrap();
    application.add_missing(&shop.saved("sts/orders"));
    shop.delete("sts/orders pvc/data-orders-0 pvc/data-orders-old-0");

    let plan = shop.plan(&UndoGoal { application, ..shop.missing("sts/orders") }, &[]);
    assert_eq!(names(&plan, Create), "pvc/data-orders-0 service/orders ingress/orders statefulset/orders");
}

#[test]
fn a_deletion_has_no_row_for_what_returns_with_it() {
    let mut shop = Shop::new();
    shop.delete("sts/orders pvc/data-orders-0 pvc/data-orders-old-0");
    assert_eq!(shop.deletions(), ["pvc/data-orders-old-0", "statefulset/orders"]);
    shop.delete("/namespace/shop");
    assert_eq!(shop.deletions(), ["namespace/shop"]);
}

#[test]
fn what_exists_goes_back_only_to_a_backup_that_is_picked() {
    let mut shop = Shop::new();
    shop.upgrade("deployment/wiki");
    shop.record(2, "deployed");
    assert!(!shop.plan(&shop.missing("release/wiki"), &[]).has_work());
    assert!(shop.plan(&shop.goal("release/wiki"), &["wiki"]).does(SetBack, &name("deployment/wiki")));
}

#[test]
fn a_release_whose_history_was_kept_is_missing_all_the_same() {
    let mut shop = Shop::new();
    shop.record(1, "uninstalled");
    shop.delete("deployment/wiki");
    let plan = shop.plan(&shop.missing("release/wiki"), &[]);
    assert_eq!([Create, SetBack].map(|it| names(&plan, it)), ["deployment/wiki", "secret/sh.helm.release.v1.wiki.v1"]);
}

#[test]
fn the_undo_of_a_part_names_its_release() {
    let mut shop = Shop::new();
    let part = Application::find(&shop.live, &name("deployment/wiki")).unwrap();
    shop.upgrade("deployment/wiki");

    let notes = shop.plan(&UndoGoal::new(part, at(1000), DataTarget::Before(at(1000))), &[]).notes;
    assert!(matches!(&notes[..], [only] if only.contains("`coracle recover -n shop release/wiki`")), "{notes:?}");
    assert_eq!(shop.plan(&shop.goal("release/wiki"), &[]).notes, [""; 0]);
}

#[test]
fn an_upgrade_of_a_release_is_rolled_back_from_before_its_hooks() {
    let mut shop = Shop::new();
    shop.record(2, "pending-upgrade");
    let pod = json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "wiki"}}]}});
    shop.create(json!({"kind": "Job", "name": "migrate", "spec": {"template": pod}}));
    shop.upgrade("deployment/wiki");
    shop.create(json!({"kind": "ConfigMap", "name": "extra", "release": "wiki"}));
    shop.create(json!({"kind": "PersistentVolumeClaim", "name": "extra", "release": "wiki"}));
    shop.record(1, "superseded");
    shop.record(2, "deployed");

    let goal = shop.goal("release/wiki");
    let plan = shop.plan(&goal, &["wiki"]);
    assert_eq!(names(&plan, SetBack), "secret/sh.helm.release.v1.wiki.v2 deployment/wiki");
    assert_eq!(
        [Delete, Hold, Stop].map(|action| names(&plan, action)),
        ["configmap/extra", "deployment/wiki", "job/migrate"]
    );
    let release = helm::decode(&plan.objects(Create).next().unwrap().body).unwrap();
    assert_eq!((release.i64_at("version"), release.i64_at("config")), (Some(3), Some(1)));

    for object in plan.objects(SetBack).chain(plan.objects(Create)) {
        shop.write(object.original.clone());
    }
    shop.delete("cm/extra");
    assert!(!shop.plan(&goal, &[]).has_work(), "a second run adds another revision");
}

#[test]
fn a_second_run_starts_what_the_first_has_stopped() {
    let mut shop = Shop::new();
    let whole = Application::find(&shop.live, &ObjectName::new("", NAMESPACE, "shop")).unwrap();
    let goal = UndoGoal::new(whole, at(1000), DataTarget::Before(at(1000)));
    let stop = import::switch::stop_patch_with(shop.live.get(&name("sts/orders")).unwrap(), STOPPED).unwrap();
    shop.patch("sts/orders", &stop);

    let plan = shop.plan(&goal, &[]);
    assert_eq!([SetBack, Hold].map(|action| names(&plan, action)), ["", "statefulset/orders"]);
}

#[test]
fn another_namespace_cannot_join_a_release() {
    let mut shop = Shop::new();
    let mut forged = shop.live.get(&name("deployment/wiki")).unwrap().clone();
    forged["metadata"]["namespace"] = "other".into();
    shop.write(forged);
    assert_eq!(Application::find(&shop.live, &name("release/wiki")).unwrap().objects.within("other").count(), 0);
}

#[test]
fn the_plan_of_a_namespace_names_the_cluster_wide_objects_that_it_creates() {
    let mut shop = Shop::new();
    let whole = Application::find(&shop.live, &name("/namespace/shop")).unwrap();
    shop.delete("/clusterrolebinding/wiki /storageclass/unused secret/sh.helm.release.v1.wiki.v1");
    shop.patch("/clusterrole/wiki", &json!({"rules": []}));

    let plan = shop.plan(&UndoGoal::new(whole, at(1000), DataTarget::Newest), &[]);
    assert_eq!(
        [Create, SetBack].map(|action| names(&plan, action)),
        ["secret/sh.helm.release.v1.wiki.v1 clusterrolebinding/wiki", ""]
    );
}

#[test]
fn an_application_shares_nothing_with_itself() {
    let mut shop = Shop::new();
    let mut set = shop.live.get(&name("deployment/wiki")).unwrap().clone();
    set["kind"] = "ReplicaSet".into();
    set["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "wiki", "controller": true}]);
    shop.write(set);
    assert!(Application::find(&shop.live, &name("deployment/wiki")).unwrap().own.contains(&name("service/wiki")));

    // The upgrade gives the claim Helm's annotations.
    let claim = shop.live.get(&name("pvc/wiki")).unwrap().clone();
    shop.patch("pvc/wiki", &json!({"metadata": {"annotations": null}}));
    shop.back_up();
    shop.record(2, "deployed");
    shop.write(claim);
    assert_eq!(shop.plan(&shop.goal("release/wiki"), &[]).claims.len(), 1);
}

#[test]
fn a_revoked_permission_returns_only_by_name_or_with_its_namespace() {
    let mut shop = Shop::new();
    shop.create(json!({"kind": "RoleBinding", "name": "contractor", "subjects": [{"kind": "User", "name": "c"}]}));
    shop.back_up();
    let goal = shop.missing("/namespace/shop");
    shop.delete("rolebinding/contractor cm/shared");

    let plan = shop.plan(&goal, &[]);
    assert_eq!(names(&plan, Create), "configmap/shared");
    assert!(plan.notes[0].contains("`coracle recover -n shop rolebinding/contractor`"), "{:?}", plan.notes);
    assert_eq!(names(&shop.plan(&shop.missing("rolebinding/contractor"), &[]), Create), "rolebinding/contractor");

    shop.delete("/namespace/shop");
    assert!(shop.plan(&goal, &[]).does(Create, &name("rolebinding/contractor")));
}

#[test]
fn a_recovery_is_complete_only_if_its_workloads_exist_as_planned() {
    let mut shop = Shop::new();
    let goal =
        UndoGoal::new(Application::find(&shop.live, &name("release/wiki")).unwrap(), at(1000), DataTarget::Newest);
    let plan = shop.plan(&goal, &[]);
    plan.check_outcome(&goal, &shop.live).unwrap();

    shop.patch("deployment/wiki", &json!({"spec": {"template": {"spec": {"containers": [{"image": "other"}]}}}}));
    assert!(plan.check_outcome(&goal, &shop.live).unwrap_err().to_string().contains("other images"));
    shop.delete("deployment/wiki");
    assert!(plan.check_outcome(&goal, &shop.live).unwrap_err().to_string().contains("does not exist"));
}
