//! Single histories about versions, clocks and the place of a restored volume.

use client::ObjectKey;
use volume_api::volume_operation::{DataSource, OperationAction, OperationSpec};
use volume_plan::versions::VersionKind::{self, Backup, Current, Directory, SetAside, Standby};
use volume_plan::{ClusterFacts, Effect, Refusal, objects, resolve, survey};

use crate::cases::{COPIED, PLAIN, data, running, spec};
use crate::machine::Writes;
use crate::versions::ListedVersion;
use crate::world::{Class, NAMESPACE, World};

const WEEK: i64 = 7 * 24 * 3600;

impl World {
    fn newest(&self, kind: VersionKind) -> ListedVersion {
        self.versions("data").into_iter().rfind(|version| version.kind == kind).unwrap()
    }

    fn writes_in(&self, namespace: &str, claim: &str) -> Option<Writes> {
        self.data_of(&self.facts().volume_of(&ObjectKey::new(namespace, claim))?.name).cloned()
    }

    fn recover_without(&mut self, node: &str) {
        self.switch_off(node);
        self.notice_losses();
        self.recover();
        self.settle();
    }
}

#[test]
fn each_version_returns_as_a_new_claim_and_stays() {
    let mut world = running(COPIED);
    world.restore_version("data", &world.newest(Backup).id, |_| ());
    world.settle();
    world.copy_to_standby(0.0);
    world.write();

    let all = world.versions("data");
    assert_eq!(all.iter().map(|version| version.kind).collect::<Vec<_>>(), [Backup, SetAside, Standby, Current]);
    for version in &all {
        world.restore_version("data", &version.id, |spec| {
            (spec.new_claim, spec.replace) = (Some(version.id.clone()), false)
        });
        world.settle();
        assert_eq!(world.writes_in(NAMESPACE, &version.id), version.writes, "{version:?}");
    }
    assert_eq!(format!("{:?}", world.versions("data")), format!("{all:?}"));
}

#[test]
fn the_way_back_needs_no_room_and_takes_the_other_claim_on_request() {
    let mut world = running(PLAIN);
    let before = world.newest(Current);
    world.request(OperationAction::Restore, |spec| spec.replace = true);
    world.settle();

    world.machine("a").is_full = true;
    world.restore_version("data", &before.id, |spec| spec.alone = false);
    world.assert_runs_on("a", &before.writes.unwrap());
    assert_eq!(world.writes_in(NAMESPACE, "log"), Some(world.writes()));
}

#[test]
fn a_deleted_claim_returns_from_its_directories() {
    for (retains, kind) in [(false, SetAside), (true, SetAside), (true, Directory)] {
        let mut world = running(Class { retains, ..PLAIN });
        world.request(OperationAction::Restore, |spec| spec.replace = true);
        world.settle();
        world.delete_claims();

        let version = world.newest(kind);
        world.restore_version("data", &version.id, |_| ());
        world.settle();
        assert_eq!(world.writes_in(NAMESPACE, "data"), version.writes, "{retains} {kind:?}");
    }
}

#[test]
fn the_status_names_a_directory_that_returns_with_later_writes() {
    let problems = |world: &World| survey::problems(&world.facts(), &world.first()).concat();
    let mut world = running(PLAIN);
    let before = world.newest(Current);
    world.recover_without("a");
    assert_eq!(problems(&world), "");

    world.switch_on("a");
    world.settle();
    assert!(problems(&world).contains(&format!("`coracle recover -n shop pvc/data --version {}`", before.id)));

    // The other claim keeps the pod on its node.
    let node = world.first().node;
    world.restore_version("data", &before.id, |_| ());
    world.assert_runs_on(&node, &before.writes.unwrap());
    assert!(!problems(&world).contains("has returned"));
}

#[test]
fn a_copy_after_the_chosen_time_stays_a_version_without_an_alarm() {
    let mut world = running(COPIED);
    world.back_up(0.0);
    let (moment, chosen) = (world.now, world.newest(Backup));
    world.pass(60);
    world.write();
    world.copy_to_standby(0.0);
    let later = world.newest(Standby);

    world.machine("a").directories.clear();
    world.request(OperationAction::Recover, |spec| (spec.time, spec.replace) = (Some(moment), true));
    world.settle();
    world.assert_runs_on("a", &chosen.writes.unwrap());
    assert_eq!(world.newest(SetAside).writes, later.writes);
    assert_eq!(survey::problems(&world.facts(), &world.first()), [""; 0]);
}

#[test]
fn a_version_opens_nothing_of_another_namespace_without_a_grant() {
    let mut world = running(COPIED);
    let facts = ClusterFacts { backups: world.listing(), ..world.facts() };
    for version in world.versions("data") {
        let refusal = resolve(&facts, "other", &OperationSpec::of_version("data", &version.id)).unwrap_err();
        assert!(matches!(refusal, Refusal::NoVersion(..)), "{refusal}");
    }

    let backup = world.backups[0].clone();
    for (name, is_granted) in [("granted", true), ("plain", false)] {
        let mut created = objects::transplant(&backup.entry, &ObjectKey::new("other", name), name).unwrap();
        created.volume.record.granted.take_if(|_| !is_granted);
        world.write_volume(created.volume);
        world.apply(None, Effect::WriteClaim(Box::new(created.claim)));
        world.apply(None, Effect::WriteOperation(Box::new(created.operation)));
        world.settle();
        assert_eq!(world.writes_in("other", name), is_granted.then(|| backup.writes.clone()));
    }
}

#[test]
fn one_backup_under_a_wrong_clock_hides_no_other_copy() {
    for skew in [WEEK, -WEEK] {
        let mut world = running(COPIED);
        let snapshot = world.store.clone();
        world.machine("a").skew = skew;
        world.back_up(0.0);
        world.machine("a").skew = 0;
        world.restore_store(&snapshot);
        world.settle();

        world.back_up(0.0);
        let replace = OperationSpec { replace: true, ..spec(OperationAction::Restore) };
        assert_eq!(world.plan(&replace).unwrap()[0].source.time(), Some(world.now));

        world.copy_to_standby(0.0);
        world.machine("a").directories.clear();
        assert_eq!(
            world.plan(&spec(OperationAction::Recover)).unwrap()[0].source,
            DataSource::Standby { time: world.now }
        );
    }
}

#[test]
fn a_slow_clock_does_not_date_a_backup_before_the_mistake() {
    let mut world = running(PLAIN);
    world.pass(60);
    let before = OperationSpec { replace: true, time: Some(world.now), ..spec(OperationAction::Restore) };
    world.machine("a").skew = -WEEK;
    world.back_up(0.0);
    assert_eq!(world.plan(&before), Err(Refusal::NoBackupInTime(data())), "either of two times may be the wrong one");

    let time = Some(world.backups[0].entry.time);
    assert_eq!(world.plan(&OperationSpec { time, ..before }).unwrap()[0].source.time(), time);
}

#[test]
fn a_restored_volume_follows_its_pod_until_that_has_started() {
    let mut world = running(PLAIN);
    world.store.cordoned = ["b", "c"].map(String::from).into();
    world.recover_without("a");
    assert!(world.running.is_none());

    world.machines.entry("new".into()).or_default();
    world.assert_runs_on("new", &world.backups[0].writes.clone());

    world.store.cordoned.clear();
    world.drain("new");
    world.settle();
    assert_eq!(world.first().node, "new");
}
