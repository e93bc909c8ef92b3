//! What belongs to one backup, and which objects return with its data.

use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::files::RepositoryName;
use volume_api::location::VolumeLocation;
use volume_api::volume_operation::DataSource;

use super::*;
use crate::plan::backups::{self, SavedObjects};
use crate::plan::promise::PromisedData;

/// The data of a PVC as of `second`, in a backup that began at `begun`.
fn entry(id: &str, claim: &str, begun: i64, second: i64) -> BackupEntry {
    let description = json!({
        "node": "a", "location": VolumeLocation::default(), "volume": {}, "claim": {}, "with": [],
        "objects": id, "counter": begun,
    });
    BackupEntry {
        repository: RepositoryName { claim: ObjectKey::new("shop", claim), volume: claim.to_owned() },
        id: id.to_owned(),
        time: at(second),
        bytes: 0,
        timeline: None,
        origin: BackupOrigin::Own,
        is_damaged: false,
        description: serde_json::from_value(description).unwrap(),
    }
}

fn gets(entry: &BackupEntry) -> PromisedData {
    let source = DataSource::Backup { repository: entry.repository.to_string(), time: entry.time };
    PromisedData::without_node(&entry.repository.claim, source)
}

impl Shop {
    /// `orders` joins the release, and it and a client read a password.
    fn with_password() -> Self {
        let mut shop = Self::new();
        let of_release = json!({"meta.helm.sh/release-name": "wiki", helm::RELEASE_NAMESPACE: "shop"});
        let pod = json!({"spec": {"volumes": [{"secret": {"secretName": "db"}}]}});
        shop.create(json!({"kind": "Secret", "name": "db", "type": "Opaque", "data": {"password": "b2xk"}}));
        shop.create(json!({"kind": "Deployment", "name": "client", "spec": {"replicas": 1, "template": pod}}));
        shop.patch("sts/orders", &json!({"metadata": {"annotations": of_release}, "spec": {"template": pod}}));
        shop.back_up();
        shop
    }
}

#[test]
fn a_slow_pvc_stays_in_its_backup() {
    let entries = [
        entry("first", "wiki", 1, 100),
        entry("first", "data-orders-0", 2, 101),
        entry("second", "data-orders-0", 3, 231),
        entry("second", "wiki", 4, 200),
    ];
    let all = backups::all(&entries);
    assert_eq!(Vec::from_iter(all.iter().map(|backup| backup.id())), ["first", "second"]);

    let target = DataTarget::Backup(all[1].instants());
    assert_eq!(
        ["wiki", "data-orders-0", "other"].map(|claim| target.time_for(claim)),
        [Some(at(200)), Some(at(231)), None]
    );
}

#[test]
fn the_pvcs_of_one_instant_are_one_backup_without_a_common_id() {
    let mut entries = [entry("a", "data", 1, 100), entry("b", "wal", 1, 100), entry("c", "other", 2, 100)];
    entries[1].description.with = vec!["data".to_owned()];
    assert_eq!(Vec::from_iter(backups::all(&entries).iter().map(|backup| backup.entries.len())), [2, 1]);
}

#[test]
fn a_row_shows_the_revision_the_oldest_data_and_what_is_lacking() {
    let shop = Shop::with_password();
    let entries = [entry("1", "wiki", 1, 130), entry("1", "data-orders-0", 2, 100), entry("2", "wiki", 3, 200)];
    let (saved, application) = (SavedObjects::default(), shop.saved("release/wiki"));
    let rows =
        backups::all(&entries).into_iter().map(|backup| backup.row(Some((&saved, &application)), None, &entries));
    assert_eq!(
        Vec::from_iter(rows.map(|row| format!("{} {} {} {}", row.id, row.time.as_second(), row.revisions, row.note))),
        ["1 100 1 ", "2 200 1 lacks pvc/data-orders-0"]
    );
}

#[test]
fn a_row_without_helm_names_the_objects_that_have_changed_since() {
    let mut shop = Shop::with_password();
    let entries = [entry("1", "wiki", 1, 130)];
    let note = |shop: &Shop| {
        let present = Application::find(&shop.live, &name("deployment/client"));
        let saved = (&SavedObjects::default(), &shop.saved("deployment/client"));
        backups::all(&entries)[0].row(Some(saved), present.as_ref(), &entries).note
    };
    shop.patch("deployment/client", &json!({"spec": {"replicas": 3}}));
    assert_eq!(note(&shop), "");
    shop.upgrade("deployment/client");
    assert_eq!(note(&shop), "sets back deployment/client");
}

#[test]
fn an_application_gets_the_objects_of_its_newest_data() {
    let shop = Shop::with_password();
    let entries = [entry("1", "wiki", 1, 100), entry("2", "data-orders-0", 2, 200)];
    let returning = |promised: &[PromisedData]| {
        let all = backups::returning_data(&shop.live, "shop", promised, &entries);
        Vec::from_iter(all.iter().map(|it| format!("{} {} {}", it.application, it.backup.id, it.has_newer_data)))
    };
    let standby = PromisedData { source: DataSource::Standby { time: at(300) }, ..gets(&entries[1]) };

    assert_eq!(returning(&[gets(&entries[0]), gets(&entries[1])]), ["release/wiki 2 false"]);
    assert_eq!(returning(&[gets(&entries[0])]), ["release/wiki 1 true"]);
    assert_eq!(returning(&[gets(&entries[0]), standby.clone()]), ["release/wiki 1 true"]);
    assert_eq!(returning(&[standby]), [""; 0]);
}

#[test]
fn data_brings_its_version_and_its_password_along_and_the_readers_restart() {
    let mut shop = Shop::with_password();
    shop.patch("secret/db", &json!({"data": {"password": "bmV3"}}));
    shop.upgrade("deployment/client");
    shop.upgrade("deployment/wiki");
    shop.create(json!({"kind": "ConfigMap", "name": "extra", "release": "wiki"}));
    shop.record(1, "superseded");
    shop.record(2, "deployed");

    for scope in ["release/wiki", "/namespace/shop"] {
        let application = Application::find(&shop.live, &name(scope)).unwrap();
        let mut goal = UndoGoal { application, ..shop.missing(scope) };
        goal.take_objects_of_data(&shop.saved("release/wiki"), at(1000));

        let plan = shop.plan(&goal, &["wiki", "data-orders-0"]);
        assert_eq!(names(&plan, SetBack), "secret/sh.helm.release.v1.wiki.v2 secret/db deployment/wiki", "{scope}");
        assert_eq!(names(&plan, Hold), "deployment/client deployment/wiki statefulset/orders", "{scope}");
        assert_eq!(
            [Create, Delete, Stop].map(|it| names(&plan, it)),
            ["secret/sh.helm.release.v1.wiki.v3", "configmap/extra", ""]
        );
        let password = plan.objects(SetBack).find(|secret| secret.body.name() == "db").unwrap();
        assert_eq!(password.body["data"]["password"], "b2xk");
    }
}

#[test]
fn a_neighbour_with_data_is_named_and_keeps_it() {
    let shop = Shop::new();
    assert_eq!(shop.goal("release/wiki").neighbours_with_data(&shop.live), [name("sts/orders")]);
    assert_eq!(shop.goal("release/wiki sts/orders").neighbours_with_data(&shop.live), []);
}
