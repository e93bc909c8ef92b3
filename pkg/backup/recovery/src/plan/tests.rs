#![allow(clippy::unwrap_used)] // A failed expectation is what a test is for.

mod choices;
mod copies;
mod holds;

use apimachinery::decode::decode_yaml_documents;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::items;
use client::ObjectKey;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::application::Application;
use super::backups::ClaimBackups;
use super::choice::{ApplicationPast, ChosenGoal};
use super::data::DataTarget;
use super::goal::UndoGoal;
use super::helm;
use super::history::{ApplicationChange, ChangeHistory, ChangeScope};
use super::objects::{NAMESPACE, ObjectName, ObjectSet, RECOVERED, STOPPED, StatePoint};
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

/// A cluster whose log has a step after each write. The revision is the time.
struct Shop {
    live: ObjectSet,
    history: ChangeHistory,
    backups: ClaimBackups,
    now: i64,
}

impl Shop {
    fn new() -> Self {
        Self::with_scope(ChangeScope::Cluster)
    }

    fn with_scope(scope: ChangeScope) -> Self {
        let history = ChangeHistory::new(scope);
        let mut shop = Self { live: ObjectSet::default(), history, backups: ClaimBackups::default(), now: 0 };
        shop.snapshot(1);
        shop.record(1, "pending-install");
        for object in items(&decode_yaml_documents(include_str!("shop.yaml")).unwrap()[0]) {
            shop.create(object.clone());
        }
        shop.record(1, "deployed");
        shop.pass(1000 - shop.now);
        shop
    }

    fn point(&self) -> StatePoint {
        StatePoint { revision: self.now.cast_unsigned(), time: at(self.now) }
    }

    /// Ends a step of the log.
    fn pass(&mut self, seconds: i64) {
        self.now += seconds;
        let known = self.history.objects();
        let names = known.all().chain(self.live.all()).map(|(name, _)| name);
        let changed = names.filter(|name| known.saved(name) != self.live.saved(name));
        let updates = changed.map(|name| (name.clone(), self.live.saved(name).cloned())).collect();
        self.history.add_log_step(self.point(), updates);
    }

    /// Adds a state without the steps that have led to it.
    fn snapshot(&mut self, seconds: i64) {
        self.now += seconds;
        self.history.add_state(self.point(), &self.live);
    }

    fn write(&mut self, mut object: Value) {
        object["metadata"]["resourceVersion"] = self.now.to_string().into();
        self.live.add("things", object);
        self.pass(1);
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
        self.record_with(revision, status, revision);
    }

    /// A rollback has the `values` of an earlier revision.
    fn record_with(&mut self, revision: u32, status: &str, values: u32) {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"namespace": "shop", "labels": {"name": "wiki"}}});
        let release = json!({"version": revision, "config": values, "manifest": MANIFEST, "info": {"status": status}});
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
            self.pass(1);
        }
    }

    fn listed(&self) -> Vec<String> {
        let row = |(change, command): (&ApplicationChange, String)| {
            format!("{}: {}", change.summary(), command.trim_start_matches("coracle recover "))
        };
        self.history.undo_commands().into_iter().map(row).collect()
    }

    fn past(&self, names: &str) -> ApplicationPast<'_> {
        ApplicationPast::of(&Vec::from_iter(names.split(' ').map(name)), &self.history, &self.backups)
    }

    fn choose(&self, names: &str, id: Option<&str>) -> ChosenGoal {
        self.past(names).choose(id).unwrap()
    }

    fn goal(&self, names: &str) -> UndoGoal {
        self.choose(names, None).goal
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
fn an_uninstallation_is_one_change_and_returns_whole() {
    let mut shop = Shop::new();
    assert_eq!(shop.listed(), [""; 0]);
    shop.record(1, "uninstalling");
    shop.delete("service/wiki deployment/wiki /clusterrolebinding/wiki /clusterrole/wiki pvc/wiki secret/sh.helm.release.v1.wiki.v1");
    shop.delete("/storageclass/fast /storageclass/unused");
    assert_eq!(shop.listed(), ["deleted: -n shop release/wiki"]);
    assert_eq!(shop.history.last_deletion().unwrap().state.revision, 1000);

    shop.upgrade("sts/orders");
    shop.patch("cm/shared", &json!({"data": {"colour": "blue"}}));
    assert!(shop.history.last_deletion().is_none());
    let plan = shop.plan(&shop.goal("release/wiki"), &["wiki"]);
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
    shop.delete("ingress/orders service/orders sts/orders pvc/data-orders-0 pvc/data-orders-old-0");
    assert_eq!(shop.listed(), ["deleted: -n shop pvc/data-orders-old-0", "deleted: -n shop statefulset/orders"]);
    let plan = shop.plan(&shop.goal("sts/orders"), &[]);
    assert_eq!(names(&plan, Create), "pvc/data-orders-0 service/orders ingress/orders statefulset/orders");
}

#[test]
fn only_an_upgrade_takes_the_data_back() {
    let mut shop = Shop::new();
    shop.delete("service/orders");
    assert_eq!(shop.goal("sts/orders").data, DataTarget::Newest);

    shop.upgrade("sts/orders");
    shop.upgrade("sts/orders");
    shop.patch("sts/orders", &json!({"spec": {"replicas": 0}}));
    assert_eq!(shop.goal("sts/orders").data, DataTarget::Before(at(1002)));
    assert_eq!(
        shop.listed(),
        [
            "upgraded: -n shop statefulset/orders",
            "upgraded: -n shop statefulset/orders --version 1001",
            "service/orders deleted: -n shop statefulset/orders --version 1000"
        ]
    );
    assert_eq!(shop.choose("sts/orders", Some("1000")).goal.data, DataTarget::Before(at(1000)));
}

#[test]
fn after_a_rollback_the_undo_takes_the_data_from_before_the_upgrade() {
    let mut shop = Shop::new();
    shop.upgrade("sts/orders");
    shop.pass(600);
    shop.patch("sts/orders", &json!({"spec": {"template": {"spec": {"hostname": "one"}}}}));
    let goal = shop.goal("sts/orders");
    assert_eq!((&*names(&shop.plan(&goal, &[]), SetBack), goal.data), ("", DataTarget::Before(at(1000))));
    assert_eq!(
        shop.listed(),
        ["upgraded: -n shop statefulset/orders --version 1601", "upgraded: -n shop statefulset/orders"]
    );
}

#[test]
fn a_second_attempt_at_an_upgrade_is_no_rollback() {
    let mut shop = Shop::new();
    for hostname in ["two", "one", "two", "one", "two", "one", "two"] {
        shop.pass(60);
        shop.patch("sts/orders", &json!({"spec": {"template": {"spec": {"hostname": hostname}}}}));
    }
    let goal = shop.goal("sts/orders");
    assert_eq!(names(&shop.plan(&goal, &[]), SetBack), "statefulset/orders");
    assert_eq!(goal.data, DataTarget::Before(at(shop.now - 1)));
}

#[test]
fn the_writes_of_a_recovery_are_one_change_that_only_its_id_undoes() {
    let mut shop = Shop::new();
    let mark = |value: Value| json!({"metadata": {"annotations": {name("release/wiki").recovery_mark(): value}}});
    let upgrade = |shop: &mut Shop, revision| {
        shop.record(revision, "pending-upgrade");
        shop.patch("deployment/wiki", &json!({"spec": {"template": {"spec": {"hostname": "two"}}}}));
        shop.record(revision, "deployed");
    };
    let good = shop.live.get(&name("deployment/wiki")).unwrap().clone();
    upgrade(&mut shop, 2);

    shop.patch("/namespace/shop", &mark(r#"{"command": "coracle recover -n shop release/wiki"}"#.into()));
    shop.record(3, "deployed");
    shop.write(good);
    shop.patch("/namespace/shop", &mark(Value::Null));
    let recovered = shop.now;
    assert_eq!(shop.goal("release/wiki").data, DataTarget::Before(at(1000)));
    upgrade(&mut shop, 4);

    assert_eq!(shop.goal("release/wiki").data, DataTarget::Before(at(recovered)));
    assert_eq!(
        shop.listed(),
        [
            "upgraded from revision 3: -n shop release/wiki",
            "recovered: -n shop release/wiki --version 1004",
            "upgraded from revision 1: -n shop release/wiki --version 1000"
        ]
    );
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
fn between_two_snapshots_the_object_dates_its_change() {
    let mut shop = Shop::new();
    shop.now = 9000;
    let spec = json!({"template": {"spec": {"hostname": "two"}}});
    shop.patch("sts/orders", &json!({"metadata": {"managedFields": [{"time": at(5000).to_string()}]}, "spec": spec}));
    assert_eq!(shop.goal("sts/orders").data, DataTarget::Before(at(5000)));
}

#[test]
fn an_upgrade_of_a_release_is_rolled_back_from_before_its_hooks() {
    let mut shop = Shop::new();
    shop.record(2, "pending-upgrade");
    let pod = json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "wiki"}}]}});
    shop.create(json!({"kind": "Job", "name": "migrate", "spec": {"template": pod}}));
    shop.pass(300);
    shop.upgrade("deployment/wiki");
    shop.create(json!({"kind": "ConfigMap", "name": "extra", "release": "wiki"}));
    shop.create(json!({"kind": "PersistentVolumeClaim", "name": "extra", "release": "wiki"}));
    shop.record(1, "superseded");
    shop.record(2, "deployed");
    assert_eq!(shop.listed(), ["upgraded from revision 1: -n shop release/wiki"]);

    let goal = shop.goal("release/wiki");
    let plan = shop.plan(&goal, &["wiki"]);
    assert_eq!(goal.data, DataTarget::Before(at(1000)));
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
    assert_eq!(shop.listed(), [""; 0]);
}

#[test]
fn the_changes_of_a_recovered_application_stay_in_the_list() {
    let mut shop = Shop::new();
    shop.upgrade("sts/orders");
    let digest = Application::find(&shop.live, &name("sts/orders")).unwrap().digest();
    shop.patch("sts/orders", &json!({"metadata": {"annotations": {RECOVERED: digest}}}));
    assert_eq!(shop.listed(), ["upgraded: -n shop statefulset/orders --version 1000"]);
    shop.delete("service/orders");
    assert_eq!(shop.listed()[0], "service/orders deleted: -n shop statefulset/orders");
}

#[test]
fn a_repeated_recovery_of_a_namespace_revives_no_earlier_deletion() {
    let mut shop = Shop::new();
    shop.delete("sts/orders");
    assert!(shop.history.last_deletion().is_some());
    shop.patch("/namespace/shop", &json!({"metadata": {"annotations": {RECOVERED: shop.now.to_string()}}}));
    assert!(shop.history.last_deletion().is_none());

    let mut shop = Shop::new();
    shop.create(json!({"kind": "Deployment", "name": "blog"}));
    shop.delete("sts/orders deployment/blog");
    shop.create(json!({"kind": "Deployment", "name": "blog"}));
    assert!(shop.history.last_deletion().is_none());
}

#[test]
fn another_namespace_cannot_join_a_release() {
    let mut shop = Shop::new();
    let mut forged = shop.live.get(&name("deployment/wiki")).unwrap().clone();
    forged["metadata"]["namespace"] = "other".into();
    shop.write(forged.clone());
    forged["spec"]["template"]["spec"]["hostname"] = "two".into();
    shop.write(forged);

    assert!(shop.past("release/wiki").choose(None).is_none());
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
    shop.record(2, "deployed");
    shop.write(claim);
    assert_eq!(shop.plan(&shop.goal("release/wiki"), &[]).claims.len(), 1);
}

#[test]
fn only_a_deletion_of_the_last_minutes_returns_unnamed() {
    let mut shop = Shop::new();
    shop.delete("sts/orders");
    shop.pass(800);
    assert!(shop.history.last_deletion().is_some());
    shop.pass(200);
    assert!(shop.history.last_deletion().is_none());

    // Between two snapshots, it may have any age.
    let mut shop = Shop::new();
    shop.now += 3600;
    shop.delete("sts/orders");
    assert!(shop.history.last_deletion().is_none());

    let mut shop = Shop::new();
    shop.delete("sts/orders");
    shop.create(json!({"kind": "Deployment", "name": "successor"}));
    shop.patch("deployment/successor", &json!({"metadata": {"creationTimestamp": at(1001).to_string()}}));
    assert!(shop.history.last_deletion().is_none());
}
