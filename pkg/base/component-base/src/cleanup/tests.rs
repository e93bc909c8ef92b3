use std::os::fd::AsFd as _;
use std::process::Command;

use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};

use super::*;

#[expect(deprecated, reason = "it is unsafe only for the table of file descriptors")]
fn unshare() {
    rustix::thread::unshare(UnshareFlags::NEWNS).unwrap();
}

fn on_a_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(work).join().unwrap())
}

/// Runs `work` in a mount namespace of its own. The working directory is a shared file system, like a machine's root.
fn on_a_machine(work: impl FnOnce() + Send) {
    if !rustix::process::geteuid().is_root() {
        eprintln!("SKIPPED: this test needs root");
        return;
    }
    let root = tempfile::tempdir().unwrap();
    on_a_thread(|| {
        unshare();
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
        sh(&format!("mount -t tmpfs --make-shared machine {}", root.path().display()));
        rustix::process::chdir(root.path()).unwrap();
        work();
    });
}

fn sh(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success(), "{script}");
}

fn mount_points() -> Vec<PathBuf> {
    let root = std::env::current_dir().unwrap();
    mountinfo::mounts(&table().unwrap()).filter_map(|mount| Some(mount.at.strip_prefix(&root).ok()?.into())).collect()
}

/// The mount points of a namespace that was copied from this one, like that of a CSI driver.
fn mount_points_of(peer: &std::fs::File) -> Vec<PathBuf> {
    let root = std::env::current_dir().unwrap();
    on_a_thread(|| {
        unshare();
        move_into_link_name_space(peer.as_fd(), Some(LinkNameSpaceType::Mount)).unwrap();
        rustix::process::chdir(root).unwrap();
        mount_points()
    })
}

#[test]
fn the_machine_keeps_its_mounts_and_no_copy_of_ours_stays() {
    let data_directories =
        ["true", "mount --bind data data", "mount --bind elsewhere data", "rmdir data; ln -s elsewhere data"];
    let bind = "mkdir data/pod/part; touch data/pod/part/hidden; mount --bind srv data/pod/part";
    // What the machine mounts before the pod's mount, that mount, and what it mounts later.
    let stories = [
        ("true", bind, "true"),
        ("mount -t tmpfs disk srv/usb", bind, "true"),
        ("true", bind, "mount -t tmpfs disk srv/usb"),
        ("true", bind, "mount -t tmpfs disk srv/usb; mkdir srv/usb/a; mount -t tmpfs disk srv/usb/a"),
        ("true", bind, "mount -t tmpfs disk srv/usb; mount -t tmpfs disk srv/usb"),
        ("true", bind, "mount -t tmpfs disk srv"),
        ("true", bind, "mount -t tmpfs disk srv/usb; mount -t tmpfs disk srv; mount -t tmpfs disk srv"),
        ("touch srv/a b", "touch data/pod/part; mount --bind srv/a data/pod/part", "mount --bind b srv/a"),
    ];
    let check = |data, (before, ours, after), how| {
        sh(&format!("mkdir -p srv/usb data elsewhere; {data}; mkdir data/pod; {before}"));
        let peer = on_a_thread(|| {
            unshare();
            std::fs::File::open("/proc/thread-self/ns/mnt").unwrap()
        });
        sh(&format!("{ours}; {after}"));
        let mut wanted = mount_points();
        wanted.retain(|at| !at.iter().any(|name| name == "pod"));

        unmount_below(Path::new("data/pod"), how).unwrap();
        assert_eq!([&mount_points(), &mount_points_of(&peer)], [&wanted; 2], "{data}; {before}; {after}; {how:?}");
        assert!(Path::new(if ours == bind { "data/pod/part/hidden" } else { "data/pod/part" }).is_file());
        remove_tree(Path::new("data/pod")).unwrap();
        assert!(Path::new("srv").is_dir());
    };
    for data in data_directories {
        for story in stories {
            for how in [Unmount::Lazily, Unmount::Completely] {
                on_a_machine(|| check(data, story, how));
            }
        }
    }
}

#[test]
fn only_a_lazy_unmount_passes_an_open_file_and_none_follows_a_link() {
    on_a_machine(|| {
        sh("mkdir -p pod/a srv; mount -t tmpfs a pod/a; mount -t tmpfs disk srv; ln -s ../srv pod/link");
        let file = std::fs::File::create("pod/a/file").unwrap();
        assert!(unmount_below(Path::new("pod"), Unmount::Completely).is_err());
        for path in ["pod/link", "pod", "gone/too"] {
            unmount_below(Path::new(path), Unmount::Lazily).unwrap();
        }
        assert_eq!(mount_points(), ["", "srv"].map(PathBuf::from));
        drop(file);
    });
}

#[test]
fn a_tree_with_a_mount_stays_whole() {
    on_a_machine(|| {
        sh("mkdir -p tree/a/b srv; touch srv/kept tree/own; mount --bind srv tree/a/b; ln -s tree link");
        for path in ["tree", "link/a", "tree/a/b"] {
            assert_eq!(remove_tree(Path::new(path)).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        }
        sh("test -e tree/a/b/kept -a -e tree/own");
    });
}

#[test]
fn trees_of_any_depth_go_and_links_lead_nowhere() {
    let root = tempfile::tempdir().expect("a directory");
    let outside = root.path().join("outside");
    let tree = root.path().join("tree");
    std::fs::create_dir_all(&outside).expect("a directory");
    std::fs::write(outside.join("kept"), "x").expect("written");
    let deep = (0..300).fold(tree.clone(), |path, _| path.join("deeper"));
    std::fs::create_dir_all(&deep).expect("folders");
    std::fs::write(deep.join("file"), "x").expect("written");
    std::os::unix::fs::symlink(&outside, tree.join("deeper/link")).expect("a link");
    remove_tree(&tree).expect("removed");
    assert!(!tree.exists() && outside.join("kept").exists());
    remove_tree(&tree).expect("gone already");
    let link = root.path().join("link");
    std::os::unix::fs::symlink(&outside, &link).expect("a link");
    remove_tree(&link).expect("removed");
    assert!(!link.is_symlink() && outside.join("kept").exists());
}
