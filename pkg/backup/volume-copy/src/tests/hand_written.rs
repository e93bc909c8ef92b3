//! Directories that belong to the user.

use volume_api::location;

use super::*;
use crate::holdings;

fn saved() -> (Nodes, Timestamp) {
    let mut nodes = Nodes::new();
    let on = |node: &str| location::hand_written("v", nodes.root.path().join(node).join("disk").to_str().unwrap());
    (nodes.a, nodes.b) = (on("old"), on("new/srv"));
    fs::create_dir_all(nodes.file("tables")).and_then(|()| fs::write(nodes.file("tables/1"), "rows")).unwrap();
    let time = nodes.save();
    (nodes, time)
}

#[test]
fn only_a_restore_writes_beside_the_directory() {
    let (nodes, time) = saved();
    switch::stamp(&nodes.a, "a", &Default::default(), false).unwrap();
    assert_eq!(holdings::list(&nodes.a.root, std::slice::from_ref(&nodes.a), true).unwrap().len(), 1);
    assert_eq!(fs::read_dir(nodes.a.split().0).unwrap().count(), 1);

    nodes.unpack(time).unwrap();
    switch::activate(&nodes.b, "b", "1", time, Some(&Default::default())).unwrap();
    assert_eq!(listing(&nodes.b.path()), listing(&nodes.a.path()));
    assert!(holdings::list(&nodes.b.root, &[], true).unwrap().is_empty(), "a prune could take it for an orphan");
}

#[test]
fn a_restore_replaces_nothing_that_another_node_has_at_the_path() {
    for other in ["disk", "disk/theirs"] {
        let (nodes, time) = saved();
        let other = nodes.b.split().0.join(other);
        fs::create_dir_all(other.parent().unwrap()).and_then(|()| fs::write(&other, "theirs")).unwrap();
        nodes.unpack(time).unwrap();
        assert!(matches!(switch::activate(&nodes.b, "b", "1", time, None), Err(Error::Occupied(_))));
        assert_eq!(fs::read_to_string(other).unwrap(), "theirs");
    }
}

#[test]
fn a_directory_that_cannot_be_renamed_is_only_filled() {
    let (nodes, time) = saved();
    let disk = nodes.b.split().0.join("mounted");
    fs::create_dir_all(disk.join("lost+found")).and_then(|()| symlink(&disk, nodes.b.path())).unwrap();
    nodes.unpack(time).unwrap();
    assert_eq!(fs::read_dir(&disk).unwrap().count(), 1, "pods may still run");

    symlink(nodes.a.path(), disk.join(".coracle")).unwrap();
    let backup = Some(("v".to_owned(), Password::of_nodes()));
    let task = UnpackTask { location: nodes.b.clone(), backup, time, is_urgent: true, ..UnpackTask::default() };
    nodes.run(&Task::Unpack(task), &drop).unwrap();
    for _ in 0..2 {
        switch::activate(&nodes.b, "b", "1", time, None).unwrap();
    }
    assert_eq!(listing(&disk.join("tables")), listing(&nodes.file("tables")));
    assert_eq!([disk, nodes.a.path()].map(|it| fs::read_dir(it).unwrap().count()), [2, 1]);

    assert!(matches!(nodes.unpack(time), Err(Error::Immovable(_))));
    assert!(matches!(switch::set_aside(&nodes.b, "b", "2"), Err(Error::Immovable(_))));
}

#[test]
fn a_rollback_empties_a_filled_directory_and_nobody_gets_a_part() {
    for is_whole in [false, true] {
        let (nodes, _) = saved();
        fs::write(nodes.file("log"), "rows").unwrap();
        let time = nodes.save();
        let disk = nodes.b.split().0.join("mounted");
        fs::create_dir_all(&disk).and_then(|()| symlink(&disk, nodes.b.path())).unwrap();
        let backup = Some(("v".to_owned(), Password::of_nodes()));
        let task = UnpackTask { location: nodes.b.clone(), backup, time, is_urgent: true, ..UnpackTask::default() };
        nodes.run(&Task::Unpack(task), &drop).unwrap();
        switch::activate(&nodes.b, "b", "1-displaced", time, None).unwrap();

        if is_whole {
            switch::put_back(&nodes.b, "b", "2").unwrap();
            assert!(holdings::live(&nodes.b).unwrap().is_some_and(|found| !found.held.is_empty));
        } else {
            // The state after a crash between two renames.
            let record = nodes.b.copies().join("filled");
            fs::write(&record, fs::read_to_string(&record).unwrap().replace("true", "false")).unwrap();
            fs::remove_file(disk.join("log")).unwrap();
            assert!(holdings::live(&nodes.b).unwrap().is_none());
        }

        fs::write(disk.join("theirs"), "").unwrap();
        if is_whole { switch::put_back(&nodes.b, "b", "1") } else { switch::remove_copies(&nodes.b) }.unwrap();
        assert_eq!(Vec::from_iter(fs::read_dir(&disk).unwrap().map(|it| it.unwrap().file_name())), ["theirs"]);
        assert!(holdings::live(&nodes.b).unwrap().is_some());
    }
}
