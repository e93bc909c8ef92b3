use std::process::Command;

use volume_api::stamp::DataVersion;

use super::*;
use crate::switch;

const VOLUME: &str = "pvc-0b6c2e0e-6a0c-4a6e-9d3b-6f7c3a5d2e10";

fn stamp(epoch: u64) -> DataStamp {
    DataStamp { version: DataVersion::after([], "c", epoch), ..DataStamp::default() }
}

fn location_in(disk: &Path) -> VolumeLocation {
    VolumeLocation { volume: VOLUME.into(), root: disk.join("storage"), directory: "shop/db".into() }
}

/// A volume with the epoch 1.
fn stamped() -> (tempfile::TempDir, VolumeLocation) {
    let disk = tempfile::tempdir().unwrap();
    let location = location_in(disk.path());
    switch::stamp(&location, "a", &stamp(1), true).unwrap();
    (disk, location)
}

/// Everything in the root, as `role:epoch`.
fn held(location: &VolumeLocation) -> String {
    let describe = |found: FoundData| {
        let role = match found.held.role {
            DataRole::Live => "live".to_owned(),
            DataRole::Copy { time } => format!("copy@{}", time.as_second()),
            DataRole::SetAside { id, .. } => id,
        };
        format!("{role}:{}", found.held.stamp.map_or("-".to_owned(), |stamp| stamp.version.epoch.to_string()))
    };
    let mut all: Vec<String> = list(&location.root, &[], true).unwrap().into_iter().map(describe).collect();
    all.sort();
    all.join(" ")
}

fn unpack(location: &VolumeLocation, complete: Option<Timestamp>) {
    fs::create_dir_all(location.unpacked()).and(fs::create_dir_all(location.repository())).unwrap();
    fs::write(location.copies().join("copy.json"), serde_json::json!({"complete": complete}).to_string()).unwrap();
}

#[test]
fn a_stamp_follows_its_directory_through_repeated_switches() {
    let (_disk, location) = stamped();
    let twice = |step: &dyn Fn(), expected: &str| {
        for _ in 0..2 {
            step();
            assert_eq!(held(&location), expected);
        }
    };
    let time = Timestamp::UNIX_EPOCH;
    let set_aside = || drop(switch::set_aside(&location, "a", "x").unwrap());
    let put_back = || switch::put_back(&location, "a", "x").unwrap();

    twice(&set_aside, "x:1");
    unpack(&location, Some(time));
    twice(&|| _ = switch::activate(&location, "a", "y", time, Some(&stamp(2))).unwrap(), "live:2 x:1");
    twice(&put_back, "live:1 x-undone:2");

    twice(&set_aside, "x-undone:2 x:1");
    twice(&|| switch::stamp(&location, "a", &stamp(3), true).unwrap(), "live:3 x-undone:2 x:1");
    twice(&put_back, "2-x-undone:3 live:1 x-undone:2");

    unpack(&location, Some(time));
    twice(&|| _ = switch::activate(&location, "a", "z", time, None).unwrap(), "2-x-undone:3 live:- x-undone:2 z:1");
    twice(&|| switch::remove_set_aside(&location, "x-undone").unwrap(), "2-x-undone:3 live:- z:1");
}

#[test]
fn a_crash_before_the_rename_loses_no_stamp() {
    for (is_disk_full, goes_on) in [(false, false), (false, true), (true, false), (true, true)] {
        let (_disk, location) = stamped();
        let live = DataPlace::live(&location);
        let aside = DataPlace::set_aside(&location, "x");
        if is_disk_full { fs::rename(&live.file, &aside.file) } else { live.pass_to(&aside, "a") }.unwrap();

        if goes_on {
            switch::set_aside(&location, "a", "x").unwrap();
        } else {
            switch::put_back(&location, "a", "x").unwrap();
        }
        assert_eq!(held(&location), if goes_on { "x:1" } else { "live:1" });
    }
}

#[test]
fn a_copied_root_keeps_its_stamps_and_a_new_directory_inherits_none() {
    let (disk, location) = stamped();
    let new_disk = tempfile::tempdir().unwrap();
    assert!(Command::new("cp").arg("-r").arg(&location.root).arg(new_disk.path()).status().unwrap().success());
    let copied = location_in(new_disk.path());
    assert_eq!(held(&copied), "live:1");
    assert_eq!([&location, &copied].map(|it| live(it).unwrap().unwrap().node), [Some("a".to_owned()), None]);

    fs::rename(location.path(), disk.path().join("gone")).unwrap();
    assert!(held(&location).is_empty() && has_traces(&location).unwrap());
    fs::create_dir(location.path()).unwrap();
    assert_eq!(held(&location), "live:-");
}

#[test]
fn a_standby_copy_counts_while_the_next_is_unpacked() {
    let disk = tempfile::tempdir().unwrap();
    let location = location_in(disk.path());
    let time = Timestamp::from_second(7).unwrap();
    unpack(&location, Some(time));
    assert_eq!(held(&location), "copy@7:-");

    switch::stamp_copy(&location, "a", &stamp(1), time).unwrap();
    unpack(&location, None);
    assert_eq!(held(&location), "copy@7:1");
    switch::remove_copies(&location).unwrap();
    assert_eq!(held(&location), "");
}

#[test]
fn directories_without_stamps_are_found_by_their_names() {
    let disk = tempfile::tempdir().unwrap();
    let location = VolumeLocation { directory: format!("{VOLUME}_shop_db").into(), ..location_in(disk.path()) };
    for path in [location.path(), location.set_aside("x-1"), location.root.join("lost+found")] {
        fs::create_dir_all(path).unwrap();
    }
    assert_eq!(held(&location), "live:- x-1:-");
    assert!(list(&location.root, &[], false).unwrap().is_empty());
}

#[test]
fn nothing_is_created_on_a_lost_disk() {
    let disk = tempfile::tempdir().unwrap();
    let location = location_in(disk.path());
    assert!(!switch::has_data(&location).unwrap() && held(&location).is_empty());
    assert_eq!(switch::set_aside(&location, "a", "x").unwrap(), None);
    assert!(switch::stamp(&location, "a", &stamp(1), false).is_err());
    switch::put_back(&location, "a", "x").and(switch::remove_set_aside(&location, "x")).unwrap();
    switch::remove_copies(&location).unwrap();
    assert!(!location.root.exists());
}
