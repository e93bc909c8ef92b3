//! A directory that has gone back gives no copy, and no failed copy makes it look so.

use volume_api::stamp::timeline::TimelinePoint;
use volume_api::stamp::{DataStamp, DataVersion};
use volume_api::timelines::BackupLabel;

use super::*;
use crate::stamps::DataPlace;

impl Nodes {
    fn stamped() -> Self {
        let nodes = Self::new();
        fs::write(nodes.file("db"), "old").unwrap();
        switch::stamp(&nodes.a, "a", &DataStamp::default(), false).unwrap();
        nodes
    }

    fn copy_after(&self, purpose: SavePurpose, reached: Option<&TimelinePoint>) -> Result<TimelinePoint> {
        let Task::Save(mut task) = self.save_task(purpose) else { unreachable!() };
        task.volumes[0].reached = reached.cloned();
        task.volumes[0].description = BackupLabel::attach("{}", &Default::default(), false).unwrap();
        Ok(self.run(&Task::Save(task), &drop)?.points.remove(0).unwrap())
    }

    fn is_refused(&self, purpose: SavePurpose, epoch: Option<u64>, reached: Option<&TimelinePoint>) -> bool {
        let Task::Save(mut task) = self.save_task(purpose) else { unreachable!() };
        task.volumes[0].reached = reached.cloned();
        task.volumes[0].version = epoch.map(|epoch| DataVersion::after([], "", epoch));
        match self.run(&Task::Save(task), &drop) {
            Err(Error::WentBack(_)) => true,
            outcome => outcome.map(|_| false).unwrap(),
        }
    }
}

fn backup() -> SavePurpose {
    backup_keeping(Retention::Newest(1))
}

#[test]
fn a_restored_directory_neither_replaces_a_copy_nor_pushes_out_a_backup() {
    let nodes = Nodes::stamped();
    let file = DataPlace::live(&nodes.a).file;
    let image = fs::read(&file).unwrap();
    let reached = nodes.copy_after(backup(), None).unwrap();

    fs::write(&file, image).unwrap();
    assert!(matches!(nodes.copy_after(SavePurpose::Standby, Some(&reached)), Err(Error::WentBack(_))));
    assert!(matches!(nodes.copy_after(backup(), None), Err(Error::WentBack(_))), "the store has gone back too");
}

#[test]
fn neither_a_failed_copy_nor_a_new_stamp_looks_like_a_restored_disk() {
    let nodes = Nodes::stamped();
    let reached = nodes.copy_after(backup(), None).unwrap();

    fs::write(nodes.file("db"), "new").unwrap();
    nodes.files.packs_left.store(0, Ordering::Relaxed);
    assert!(nodes.copy_after(backup(), Some(&reached)).is_err());
    nodes.files.packs_left.store(usize::MAX, Ordering::Relaxed);

    // The controller never learns of this one.
    nodes.copy_after(backup(), Some(&reached)).unwrap();
    switch::stamp(&nodes.a, "a", &DataStamp::default(), false).unwrap();
    assert!(nodes.copy_after(backup(), Some(&reached)).unwrap().position > reached.position);
}

#[test]
fn a_directory_that_is_restored_during_a_move_does_not_leave() {
    let nodes = Nodes::stamped();
    let missed = TimelinePoint { version: DataVersion::default(), position: 1 };
    assert!(nodes.is_refused(SavePurpose::Standby, Some(2), None), "the image is from before an operation");

    for set_aside in [None, Some("id".to_owned())] {
        if let Some(id) = &set_aside {
            switch::set_aside(&nodes.a, "a", id).unwrap();
        }
        let purpose = || SavePurpose::Move { set_aside: set_aside.clone() };
        assert!(nodes.is_refused(purpose(), Some(2), None) && nodes.is_refused(purpose(), Some(0), Some(&missed)));
        assert!(!nodes.is_refused(purpose(), Some(0), None));
        assert!(!nodes.is_refused(purpose(), None, Some(&missed)), "a person has named this version");
    }
}
