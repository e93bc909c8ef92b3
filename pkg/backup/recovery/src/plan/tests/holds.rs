//! No pod starts on restored data before the objects are back, whoever creates it.

use volume_api::volume::NODE;
use volume_binding::{COPIES, LOCAL_PATH, PROVISIONED_BY};

use super::*;

const DB: &str = "db.example.com/one";

fn owned_by(version: &str, kind: &str, name: &str) -> Value {
    json!({"metadata": {"ownerReferences": [{"apiVersion": version, "kind": kind, "name": name, "controller": true}]}})
}

fn pods_on(claim: &str) -> Value {
    json!({"volumes": [{"persistentVolumeClaim": {"claimName": claim}}]})
}

impl Shop {
    /// An operator runs `orders`, and both applications have local volumes.
    fn with_operator() -> Self {
        let mut shop = Self::new();
        for (volume, claim) in [("pvc-1", "wiki"), ("pvc-2", "data-orders-0")] {
            let spec = json!({"local": {"path": "/data"}, "claimRef": {"namespace": "shop", "name": claim}});
            let metadata = json!({"name": volume, "annotations": {PROVISIONED_BY: LOCAL_PATH, NODE: "a"}});
            shop.write(json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}));
        }
        shop.create(json!({"kind": "Db", "name": "one", "spec": {"version": 1}}));
        shop.patch("sts/orders", &owned_by("example.com/v1", "Db", "one"));
        shop.back_up();
        shop
    }

    fn carry_out(&mut self, plan: &WritePlan, action: ObjectAction) {
        for object in plan.objects(action) {
            let stop = import::switch::stop_patch_with(&object.original, STOPPED);
            match action {
                SetBack => self.write(object.original.clone()),
                _ => self.patch(&ObjectName::of(&object.body).to_string(), &stop.unwrap()),
            }
        }
    }

    fn obstacle(&self, plan: &WritePlan, goal: &UndoGoal) -> String {
        plan.check_start(goal, &self.live).err().map(|error| format!("{error:?}")).unwrap_or_default()
    }
}

fn held(plan: &WritePlan) -> Vec<&str> {
    plan.held.iter().map(|volume| &*volume.claim.name).collect()
}

#[test]
fn the_upgrade_of_a_custom_resource_goes_back_with_its_data_while_its_pods_wait() {
    let mut shop = Shop::with_operator();
    shop.patch(DB, &json!({"spec": {"version": 2}}));
    shop.upgrade("sts/orders");
    shop.create(json!({"kind": "Job", "name": "migrate", "spec": {"template": {"spec": pods_on("data-orders-0")}}}));
    shop.patch("job/migrate", &owned_by("example.com/v1", "Db", "one"));

    let goal = shop.goal(DB);
    let plan = shop.plan(&goal, &["data-orders-0"]);
    assert_eq!(held(&plan), ["data-orders-0"]);
    assert_eq!([Hold, Stop].map(|action| names(&plan, action)), ["statefulset/orders", "job/migrate"]);

    shop.carry_out(&plan, Stop);
    assert_eq!(shop.obstacle(&plan, &goal), r#"AppliedAgain("statefulset/orders")"#);
    shop.carry_out(&plan, SetBack);
    assert_eq!(shop.obstacle(&plan, &goal), "");
}

#[test]
fn what_comes_in_the_middle_keeps_the_volumes_held() {
    let mut shop = Shop::with_operator();
    shop.upgrade("deployment/wiki");
    shop.patch("deployment/wiki", &json!({"metadata": {"labels": {"helm.toolkit.fluxcd.io/name": "wiki"}}}));
    let goal = shop.goal("release/wiki");
    let plan = shop.plan(&goal, &["wiki"]);
    assert!(plan.notes[0].starts_with("Flux manages deployment/wiki"));
    shop.carry_out(&plan, Hold);
    assert_eq!(shop.obstacle(&plan, &goal), "");

    shop.create(json!({"kind": "Pod", "name": "shell", "spec": pods_on("wiki")}));
    assert_eq!(shop.obstacle(&plan, &goal), r#"LaterWorkload("pod/shell")"#);
    shop.create(json!({"kind": "Job", "name": "migrate", "spec": {"template": {"spec": pods_on("wiki")}}}));
    assert_eq!(shop.obstacle(&plan, &goal), r#"LaterWorkload("job/migrate")"#);
    shop.patch("deployment/wiki", &json!({"spec": {"replicas": 1}}));
    assert_eq!(shop.obstacle(&plan, &goal), r#"AppliedAgain("deployment/wiki")"#);

    // The second run finds the data in place.
    shop.patch("/persistentvolume/pvc-1", &json!({"metadata": {"annotations": {COPIES: r#"{"awaitsObjects":true}"#}}}));
    let again = shop.plan(&goal, &[]);
    assert_eq!([Hold, Stop].map(|action| names(&again, action)), ["deployment/wiki", "job/migrate"]);
    assert_eq!(held(&again), ["wiki"]);

    let end = WritePlan::for_giving_up(&shop.live, "shop");
    assert_eq!((&*names(&end, Hold), held(&end)), ("deployment/wiki", vec!["wiki"]));
}

#[test]
fn the_pods_of_the_later_template_go_before_the_hold_ends() {
    let mut shop = Shop::with_operator();
    let good = shop.live.get(&name("deployment/wiki")).unwrap()["spec"].clone();
    shop.upgrade("deployment/wiki");
    let bad = shop.live.get(&name("deployment/wiki")).unwrap()["spec"].clone();
    for (set, spec) in [("good", good), ("bad", bad)] {
        let mut object = owned_by("apps/v1", "Deployment", "wiki");
        let rest = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"namespace": "shop", "name": set}, "spec": spec});
        apimachinery::patch::merge_patch(&mut object, &rest).unwrap();
        shop.write(object);
    }
    let plan = shop.plan(&shop.goal("release/wiki"), &["wiki"]);
    shop.carry_out(&plan, SetBack);
    assert_eq!(Vec::from_iter(plan.outdated_sets(&shop.live, "shop").iter().map(|set| set.name())), ["bad"]);

    for (owner, claim, phase, is_replaced) in [
        ("ReplicaSet", "wiki", "Pending", true),
        ("ReplicaSet", "wiki", "Running", false),
        ("ReplicaSet", "data-orders-0", "Pending", false),
        ("Job", "wiki", "Pending", false),
    ] {
        let mut pod = owned_by("apps/v1", owner, "it");
        pod["metadata"]["namespace"] = "shop".into();
        (pod["spec"], pod["status"]) = (pods_on(claim), json!({"phase": phase}));
        assert_eq!(plan.replaces(&pod), is_replaced, "{pod}");
    }
}

#[test]
fn the_restore_of_a_claim_alone_holds_nothing() {
    let shop = Shop::with_operator();
    let claim = Application::find(&shop.live, &name("pvc/wiki")).unwrap();
    let plan = shop.plan(&UndoGoal::new(claim, at(2000), DataTarget::Before(at(1000))), &["wiki"]);
    assert!(!plan.has_work() && plan.held.is_empty());
}

#[test]
fn a_client_without_a_claim_stops_while_its_database_goes_back() {
    let mut shop = Shop::with_operator();
    shop.create(json!({"kind": "Deployment", "name": "web", "spec": {"replicas": 1, "template": {"spec": {}}}}));
    let both = Application::find_all(&shop.live, &[name("deployment/web"), name("release/wiki")]).unwrap();
    shop.upgrade("deployment/web");

    let plan = shop.plan(&UndoGoal::new(both, at(2000), DataTarget::Before(at(2000))), &["wiki"]);
    assert_eq!(names(&plan, Hold), "deployment/web deployment/wiki");
}

#[test]
fn a_client_stops_also_if_only_the_data_goes_back() {
    let mut shop = Shop::with_operator();
    shop.create(json!({"kind": "Deployment", "name": "web", "spec": {"replicas": 1, "template": {"spec": {}}}}));
    let both = Application::find_all(&shop.live, &[name("deployment/web"), name("release/wiki")]).unwrap();

    let goal = UndoGoal::new(both, at(2000), DataTarget::Before(at(2000)));
    assert_eq!(names(&shop.plan(&goal, &["wiki"]), Hold), "deployment/web deployment/wiki");
    // Neither has a ready pod, before or now.
    assert_eq!(Vec::from_iter(goal.running(&shop.live).into_iter().map(|it| it.workload.name)), ["web", "wiki"]);
}
