//! Which backup an undo takes, what its list shows, and what it says about the rest.

use volume_api::backup_objects::BackupOccasion::{self, AfterUpgrade, BeforeRestore};
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::files::RepositoryName;
use volume_api::location::VolumeLocation;
use volume_api::volume_operation::DataSource;

use super::*;
use crate::plan::application::find_namesake;
use crate::plan::backups::SavedObjects;
use crate::plan::choice::UndoOrigin;
use crate::plan::mismatch;
use crate::plan::promise::PromisedData;

const WIKI: &str = "release/wiki";

impl Shop {
    /// Backs up these PVCs one after the other, and returns the ID of the last backup.
    fn back_up(&mut self, claims: &str, occasion: Option<BackupOccasion>) -> String {
        for claim in claims.split(' ') {
            let id = format!("b{}", self.now);
            let description = json!({
                "node": "a", "location": VolumeLocation::default(), "volume": {}, "claim": {}, "with": [],
                "objects": id, "occasion": occasion,
            });
            self.backups.entries.push(BackupEntry {
                repository: RepositoryName { claim: ObjectKey::new("shop", claim), volume: claim.to_owned() },
                id: id.clone(),
                time: at(self.now),
                bytes: 0,
                timeline: None,
                origin: BackupOrigin::Own,
                is_damaged: false,
                description: serde_json::from_value(description).unwrap(),
            });
            let objects = self.live.clone();
            let saved =
                SavedObjects { point: self.point(), objects, has_changed_meanwhile: false, unlisted: Vec::new() };
            self.backups.objects.insert(id, saved);
            self.pass(10);
        }
        self.backups.entries.last().unwrap().id.clone()
    }

    fn helm_upgrade(&mut self, revision: u32, values: u32) {
        self.record_with(revision, "pending-upgrade", values);
        let hostname = if values == 1 { "one".to_owned() } else { values.to_string() };
        self.patch("deployment/wiki", &json!({"spec": {"template": {"spec": {"hostname": hostname}}}}));
        self.record_with(revision, "deployed", values);
        self.pass(10);
    }

    /// The ID of the backup that a command without an ID takes.
    fn default_backup(&self, names: &str) -> String {
        let ChosenGoal { goal, origin: UndoOrigin::Backup(id, _), .. } = self.choose(names, None) else {
            panic!("{names} goes back to no backup");
        };
        let entry = self.backups.entries.iter().find(|entry| entry.id == id).unwrap();
        assert_eq!((goal.time, goal.data), (entry.time, DataTarget::Before(entry.time)));
        id
    }

    fn rows(&self, names: &str) -> Vec<String> {
        self.past(names).rows().iter().map(|row| format!("{} {} {}", row.id, row.revisions, row.note)).collect()
    }

    /// The warnings for a PVC that gets the backup with this ID.
    fn mismatches(&self, id: &str) -> Vec<String> {
        let entry = self.backups.entries.iter().find(|entry| entry.id == id).unwrap();
        let source = DataSource::Backup { repository: entry.repository.to_string(), time: entry.time };
        let promised = PromisedData::without_node(&entry.repository.claim, source);
        mismatch::find(&self.live, &[promised], &self.backups).into_iter().map(|found| found.command).collect()
    }

    fn create_client_of_orders(&mut self) {
        let pod = json!({"spec": {"containers": [{"env": [{"name": "DB", "value": "orders.shop:5432"}]}]}});
        self.create(json!({"kind": "Deployment", "name": "web", "spec": {"replicas": 1, "template": pod}}));
    }
}

#[test]
fn an_upgrade_without_a_backup_of_its_own_is_never_started_on_older_data() {
    let mut shop = Shop::new();
    let good = shop.back_up("wiki", None);
    shop.helm_upgrade(2, 2);
    shop.helm_upgrade(3, 3);
    assert_eq!(shop.default_backup(WIKI), good);
    assert_eq!(shop.goal(WIKI).application.revisions(), "1");
}

#[test]
fn a_failed_revision_is_listed_but_is_no_goal() {
    let mut shop = Shop::new();
    let good = shop.back_up("wiki", None);
    shop.record(2, "pending-upgrade");
    let pending = shop.back_up("wiki", None);
    shop.record(2, "failed");
    let failed = shop.back_up("wiki", None);
    assert_eq!(shop.default_backup(WIKI), good);

    shop.helm_upgrade(3, 1);
    assert_eq!(shop.default_backup(WIKI), good, "after the rollback");
    shop.helm_upgrade(4, 4);
    assert_eq!(shop.default_backup(WIKI), good, "after the next upgrade");
    assert_eq!(
        shop.rows(WIKI),
        [format!("{good} 1 "), format!("{pending} 2 during an upgrade"), format!("{failed} 2 failed upgrade")]
    );
}

#[test]
fn a_rollback_is_a_part_of_its_upgrade_for_a_day() {
    for (seconds, takes_first) in [(3600, true), (25 * 3600, false)] {
        let mut shop = Shop::new();
        let first = shop.back_up("wiki", None);
        shop.helm_upgrade(2, 2);
        let second = shop.back_up("wiki", Some(AfterUpgrade));
        shop.pass(seconds);
        shop.helm_upgrade(3, 1);
        assert_eq!(shop.default_backup(WIKI), if takes_first { first } else { second });
    }
}

#[test]
fn a_rollback_past_two_upgrades_leads_to_before_the_first() {
    let mut shop = Shop::new();
    let good = shop.back_up("wiki", None);
    shop.helm_upgrade(2, 2);
    shop.back_up("wiki", Some(AfterUpgrade));
    shop.helm_upgrade(3, 3);
    shop.helm_upgrade(4, 1);
    assert_eq!(shop.default_backup(WIKI), good);

    let later = shop.back_up("wiki", None);
    shop.helm_upgrade(5, 2);
    assert_eq!(shop.default_backup(WIKI), later);
}

#[test]
fn a_workload_that_was_deleted_for_an_upgrade_goes_back_with_its_data() {
    let mut shop = Shop::new();
    let good = shop.back_up("wiki", None);
    let mut deployment = shop.live.get(&name("deployment/wiki")).unwrap().clone();
    shop.delete("deployment/wiki");
    shop.record(2, "pending-upgrade");
    deployment["metadata"]["uid"] = "new".into();
    deployment["spec"]["template"]["spec"]["hostname"] = "two".into();
    shop.write(deployment);
    shop.record(2, "deployed");

    assert_eq!(shop.default_backup(WIKI), good);
    shop.backups = ClaimBackups::default();
    let plan = shop.plan(&shop.goal(WIKI), &["wiki"]);
    assert_eq!([SetBack, Delete].map(|action| plan.does(action, &name("deployment/wiki"))), [true, false]);
}

#[test]
fn a_workload_without_helm_that_returns_with_other_pods_was_upgraded() {
    for (hostname, data) in [("one", DataTarget::Newest), ("two", DataTarget::Before(at(1000)))] {
        let mut shop = Shop::new();
        shop.back_up("data-orders-0", None);
        let mut set = shop.live.get(&name("sts/orders")).unwrap().clone();
        shop.delete("sts/orders");
        set["metadata"]["uid"] = "new".into();
        set["spec"]["template"]["spec"]["hostname"] = hostname.into();
        shop.write(set);
        assert_eq!(shop.goal("sts/orders").data, data);
    }
}

#[test]
fn the_data_that_an_undo_has_replaced_returns_only_by_its_id() {
    let mut shop = Shop::new();
    let good = shop.back_up("wiki", None);
    shop.helm_upgrade(2, 2);
    shop.back_up("wiki", Some(AfterUpgrade));
    let mark = |value: Value| json!({"metadata": {"annotations": {name(WIKI).recovery_mark(): value}}});
    shop.patch("/namespace/shop", &mark(r#"{"command": "coracle recover -n shop release/wiki"}"#.into()));
    let replaced = shop.back_up("wiki", Some(BeforeRestore));
    shop.helm_upgrade(3, 1);
    shop.patch("/namespace/shop", &mark(Value::Null));

    let recovery = shop.history.changes.last().unwrap().state.revision.to_string();
    for id in [&replaced, &recovery] {
        let chosen = shop.choose(WIKI, Some(id));
        assert!(matches!(chosen.origin, UndoOrigin::Backup(id, _) if id == replaced));
        assert_eq!(chosen.goal.application.revisions(), "2");
    }
    shop.helm_upgrade(4, 2);
    assert_eq!(shop.default_backup(WIKI), good);
}

#[test]
fn an_upgrade_that_only_the_backups_reach_needs_an_id() {
    let mut shop = Shop::new();
    let good = shop.back_up("wiki", None);
    shop.helm_upgrade(2, 2);
    shop.pass(30 * 24 * 3600);
    shop.history.since = Some(at(shop.now - 3600));
    assert!(shop.past(WIKI).choose(None).is_none());
    assert_eq!(shop.choose(WIKI, Some(&good)).goal.application.revisions(), "1");
}

#[test]
fn a_deleted_release_returns_from_its_backup_when_no_snapshot_has_it() {
    let mut shop = Shop::new();
    let id = shop.back_up("wiki", None);
    shop.delete("secret/sh.helm.release.v1.wiki.v1 deployment/wiki pvc/wiki");

    shop.history = ChangeHistory::new(ChangeScope::Application(vec![name(WIKI)]));
    shop.history.add_backup(shop.backups.objects[&id].point, &shop.backups.objects[&id].objects);
    shop.snapshot(30 * 24 * 3600);
    let goal = shop.goal(WIKI);
    assert_eq!(goal.data, DataTarget::Newest);
    assert_eq!(names(&shop.plan(&goal, &[]), Create), "secret/sh.helm.release.v1.wiki.v1 pvc/wiki deployment/wiki");
}

#[test]
fn a_backup_without_objects_gets_those_of_its_time() {
    let mut shop = Shop::new();
    let good = shop.back_up("wiki", None);
    shop.helm_upgrade(2, 2);
    let bad = shop.back_up("wiki", None);
    shop.backups.objects.clear();

    assert_eq!(shop.goal(WIKI).data, DataTarget::Before(at(1000)));
    assert_eq!(
        shop.rows(WIKI),
        [(good, 1), (bad, 2)].map(|(id, revision)| format!("{id} {revision} has no objects of its own"))
    );
}

#[test]
fn several_names_share_their_rows_and_go_back_together() {
    const BOTH: &str = "release/wiki sts/orders";
    let mut shop = Shop::with_scope(ChangeScope::Application(BOTH.split(' ').map(name).collect()));
    let first = shop.back_up("wiki data-orders-0", None);
    let second = shop.back_up("data-orders-0 wiki", None);
    shop.helm_upgrade(2, 2);

    assert_eq!(shop.rows(BOTH), [format!("{first} 1 "), format!("{second} 1 ")]);
    assert_eq!(shop.default_backup(BOTH), second);
    let claims = shop.plan(&shop.goal(BOTH), &[]).claims;
    assert_eq!(Vec::from_iter(claims.iter().map(|claim| &*claim.key.name)), ["data-orders-0", "wiki"]);
}

#[test]
fn the_plan_names_the_neighbours_with_data_and_offers_the_one_in_use() {
    let mut shop = Shop::new();
    shop.create_client_of_orders();
    shop.upgrade("deployment/web");
    let note = shop.goal("deployment/web").note_on_neighbours(&shop.live, " --version 7").unwrap();
    assert!(note.contains("later data: release/wiki, statefulset/orders."), "{note}");
    assert!(note.ends_with("`coracle recover -n shop deployment/web statefulset/orders --version 7`"), "{note}");
}

#[test]
fn objects_that_are_newer_than_their_data_are_named_with_the_backup_that_fits() {
    let mut shop = Shop::new();
    shop.create_client_of_orders();
    shop.create(json!({"kind": "Secret", "name": "password", "data": {"p": "b25l"}}));
    shop.patch(
        "sts/orders",
        &json!({"spec": {"template": {"spec": {"volumes": [{"secret": {"secretName": "password"}}]}}}}),
    );
    let wiki = shop.back_up("wiki", None);
    let orders = shop.back_up("data-orders-0", None);
    shop.patch("sts/orders", &json!({"spec": {"replicas": 2}}));
    assert_eq!([shop.mismatches(&wiki), shop.mismatches(&orders)].concat(), [""; 0]);

    shop.helm_upgrade(2, 2);
    assert_eq!(shop.mismatches(&wiki), [format!("coracle recover -n shop release/wiki --version {wiki}")]);
    assert_eq!(shop.mismatches(&orders), [""; 0]);
    shop.patch("secret/password", &json!({"data": {"p": "dHdv"}}));
    assert_eq!(shop.mismatches(&orders), [format!("coracle recover -n shop statefulset/orders --version {orders}")]);
    shop.upgrade("deployment/web");
    assert!(shop.mismatches(&orders)[0].contains("statefulset/orders deployment/web"));
}

#[test]
fn a_revoked_permission_returns_only_by_name_or_with_its_namespace() {
    let mut shop = Shop::new();
    shop.create(json!({"kind": "RoleBinding", "name": "contractor", "subjects": [{"kind": "User", "name": "c"}]}));
    let whole = Application::find(&shop.live, &name("/namespace/shop")).unwrap();
    let goal = UndoGoal { sets_back: false, ..UndoGoal::new(whole, at(shop.now), DataTarget::Newest) };
    shop.delete("rolebinding/contractor cm/shared");

    let plan = shop.plan(&goal, &[]);
    assert_eq!(names(&plan, Create), "configmap/shared");
    assert!(plan.notes[0].contains("`coracle recover -n shop rolebinding/contractor`"), "{:?}", plan.notes);
    assert_eq!(names(&shop.plan(&shop.goal("rolebinding/contractor"), &[]), Create), "rolebinding/contractor");

    shop.delete("/namespace/shop");
    assert!(shop.plan(&goal, &[]).does(Create, &name("rolebinding/contractor")));
}

#[test]
fn a_recovery_is_complete_only_if_its_workloads_exist_as_planned() {
    let mut shop = Shop::new();
    let goal = UndoGoal::new(Application::find(&shop.live, &name(WIKI)).unwrap(), at(1000), DataTarget::Newest);
    let plan = shop.plan(&goal, &[]);
    plan.check_outcome(&goal, &shop.live).unwrap();

    shop.patch("deployment/wiki", &json!({"spec": {"template": {"spec": {"containers": [{"image": "other"}]}}}}));
    assert!(plan.check_outcome(&goal, &shop.live).unwrap_err().to_string().contains("other images"));
    shop.delete("deployment/wiki");
    assert!(plan.check_outcome(&goal, &shop.live).unwrap_err().to_string().contains("does not exist"));
}

#[test]
fn data_that_was_set_aside_fits_the_objects_of_the_backup_before_that_restore() {
    let mut shop = Shop::new();
    shop.helm_upgrade(2, 2);
    let rejected = shop.back_up("wiki", Some(BeforeRestore));
    let source = DataSource::SetAside { id: "old".to_owned(), time: at(shop.now) };
    shop.helm_upgrade(3, 1);
    shop.back_up("wiki", None);

    let promised = PromisedData::without_node(&ObjectKey::new("shop", "wiki"), source);
    let found = mismatch::find(&shop.live, &[promised], &shop.backups);
    assert_eq!(found[0].command, format!("coracle recover -n shop {WIKI} --version {rejected}"));
}

#[test]
fn a_wrong_kind_or_namespace_leads_to_the_application() {
    let shop = Shop::new();
    for (wrong, meant) in [(("default", "release", "wiki"), Some(name(WIKI))), (("shop", "release", "blog"), None)] {
        assert_eq!(find_namesake(&shop.live, &ObjectName::new(wrong.0, wrong.1, wrong.2)), meant);
    }
}
