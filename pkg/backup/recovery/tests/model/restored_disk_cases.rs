//! Single histories in which a disk returns from an older image.

use volume_api::stamp::timeline::NewerData;
use volume_api::volume_operation::{OperationAction, OperationStep};
use volume_plan::{survey, versions};

use crate::cases::{COPIED, PLAIN, running};
use crate::machine::{Machine, Writes};
use crate::world::{Class, World};

/// The application writes after the images, and gets a standby copy if its class has one, or else a backup. Also returns the
/// data of the images and of that copy.
fn after_images(class: Class) -> (World, Writes, Writes) {
    let mut world = running(class);
    world.settle();
    world.take_images();
    let older = world.writes();
    world.write();
    if class.standby.is_some() {
        world.copy_to_standby(0.0)
    } else {
        world.back_up(0.0)
    }
    let newer = world.writes();
    (world, older, newer)
}

impl World {
    fn go_back_on(&mut self, nodes: &[&str], with_store: bool) {
        self.restore_images(&self.images[0].clone(), nodes, with_store);
        self.settle();
        self.pass(150);
        self.settle();
    }

    /// No pod runs and no copy is made, and the status has one text.
    #[track_caller]
    fn assert_stands_back(&mut self, standby_node: Option<&str>, is_in_backups: bool) {
        for _ in 0..3 {
            self.copy_to_standby(0.0);
            self.back_up(0.0);
            self.settle();
        }
        let volume = self.first();
        assert_eq!(
            volume.record.newer_data,
            Some(NewerData { standby_node: standby_node.map(Into::into), is_in_backups })
        );
        assert!(self.running.is_none() && self.broken.is_empty());
        assert!(self.machine("a").live(&volume.name).unwrap().stamp.as_ref().unwrap().missed.is_some());

        let [("a", text)] = &survey::nodes_that_went_back(&self.store.volumes)[..] else { panic!("one text") };
        assert!(text.contains("shop/data has two versions") && text.contains("shop/log has two versions"), "{text}");
    }

    #[track_caller]
    fn assert_is_green(&mut self) {
        self.back_up(0.0);
        self.copy_to_standby(0.0);
        self.settle();
        let facts = self.facts();
        assert_eq!(survey::problems(&facts, &survey::observed(&facts, &self.first())), [""; 0]);
    }
}

#[test]
fn a_recovery_leads_from_a_restored_disk_to_the_newer_data() {
    for (class, with_store, node) in
        [(COPIED, false, "b"), (COPIED, true, "b"), (PLAIN, false, "a"), (PLAIN, true, "a")]
    {
        let (mut world, _, newer) = after_images(class);
        world.go_back_on(&["a"], with_store);
        world.assert_stands_back(class.standby.map(|_| "b"), class.standby.is_none());

        world.recover();
        world.assert_runs_on(node, &newer);
        world.assert_is_green();
    }
}

#[test]
fn a_person_can_keep_the_older_data_and_still_return_to_the_newer() {
    let (mut world, older, newer) = after_images(COPIED);
    world.go_back_on(&["a"], false);
    let facts = world.facts();
    assert!(versions::meant_by_choice(&facts, &world.first(), "b").is_some());

    world.request(OperationAction::Choose, |spec| (spec.claims, spec.node) = (vec!["data".into()], Some("a".into())));
    world.assert_runs_on("a", &older);
    world.assert_is_green();
    assert!(world.versions("data").iter().any(|version| version.writes.as_ref() == Some(&newer)));
}

#[test]
fn the_older_data_goes_on_when_it_is_all_that_is_left() {
    let (mut both, older, _) = after_images(COPIED);
    let mut later = both.clone();
    both.go_back_on(&["a", "b"], false);
    both.assert_runs_on("a", &older);
    both.assert_is_green();

    later.switch_off("b");
    later.notice_losses();
    later.go_back_on(&["a"], false);
    later.assert_stands_back(Some("b"), false);
    *later.machine("b") = Machine::default();
    later.switch_on("b");
    later.assert_runs_on("a", &older);
}

#[test]
fn a_copy_that_returns_late_is_newer_in_spite_of_later_copies_and_moves() {
    let (mut world, _, newer) = after_images(COPIED);
    world.switch_off("b");
    world.go_back_on(&["a"], true);
    world.notice_losses();
    world.settle();
    world.write();
    world.back_up(0.0);
    world.request(OperationAction::Move, |spec| spec.node = Some("c".into()));
    world.settle();
    world.request(OperationAction::Move, |spec| spec.node = Some("a".into()));
    world.settle();

    world.switch_on("b");
    world.settle();
    world.assert_stands_back(Some("b"), false);
    world.recover();
    world.assert_runs_on("b", &newer);
}

#[test]
fn a_restored_standby_node_shows_the_true_age_of_its_copy() {
    let (mut world, _, newer) = after_images(COPIED);
    let renewed = world.first().record.standby.last.unwrap().time;
    world.go_back_on(&["b"], false);
    assert!(world.first().record.standby.last_time(world.now).unwrap() < renewed);
    world.assert_runs_on("a", &newer);
    world.assert_is_green();
}

#[test]
fn a_move_ends_if_its_source_is_restored() {
    let (mut world, _, newer) = after_images(COPIED);
    world.request(OperationAction::Move, |spec| spec.node = Some("b".into()));
    while world.store.operations.iter().all(|operation| operation.status.step < OperationStep::Stopping) {
        world.round(0.0);
    }
    world.go_back_on(&["a"], false);
    world.assert_stands_back(Some("b"), false);
    world.recover();
    world.assert_runs_on("b", &newer);
}

#[test]
fn a_node_that_returns_to_the_time_before_its_promotion_has_its_standby_copy_again() {
    for has_later_backup in [false, true] {
        let mut world = running(COPIED);
        world.backups.clear();
        for volume in world.bound().unwrap() {
            world.change_volume(&volume.name, |volume| volume.record.forget_backup());
        }
        world.take_images();
        *world.machine("a") = Machine::default();
        world.settle();
        world.recover();
        world.settle();
        let mut expected = world.machine("b").directories[0].writes.clone();
        if has_later_backup {
            world.back_up(0.0);
        } else {
            expected.pop();
        }

        world.restore_images(&world.images[0].clone(), &["b"], false);
        world.recover();
        world.assert_runs_on("b", &expected);
    }
}

#[test]
fn the_backups_of_a_replaced_cluster_expose_a_restored_disk() {
    let mut world = running(PLAIN);
    world.settle();
    world.take_images();
    let snapshot = world.store.clone();
    world.restore_store(&snapshot);
    world.settle();
    world.write();
    world.back_up(0.0);
    let newer = world.writes();

    world.restore_store(&snapshot);
    world.go_back_on(&["a"], false);
    world.assert_stands_back(None, true);
    world.recover();
    world.assert_runs_on("a", &newer);
}

#[test]
fn the_claim_tells_of_an_image_from_a_history_that_the_cluster_has_left() {
    let mut world = running(PLAIN);
    world.settle();
    world.take_images();
    world.request(OperationAction::Restore, |spec| spec.replace = true);
    world.settle();
    let left = world.writes();
    world.take_images();

    world.go_back_on(&["a"], true);
    world.back_up(0.0);
    world.restore_images(&world.images[1].clone(), &["a"], false);
    world.assert_runs_on("a", &left);
}

#[test]
fn a_restored_cluster_starts_no_pod_beside_the_copy_of_another_history() {
    let mut world = running(COPIED);
    let snapshot = world.store.clone();
    world.take_images();
    world.restore_store(&snapshot);
    world.settle();
    world.take_images();

    world.restore_store(&snapshot);
    world.go_back_on(&["a"], false);
    world.copy_to_standby(0.0);
    world.restore_store(&snapshot);
    world.restore_images(&world.images[1].clone(), &["a"], false);
    world.settle();
    assert!(world.first().record.has_two_versions() && world.running.is_none());
    assert_eq!(world.broken, []);
}
