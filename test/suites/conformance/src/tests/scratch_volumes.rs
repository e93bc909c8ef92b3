//! Empty volumes that live as long as their pod.

use serde_json::json;

use crate::case::Case;

/// The media of emptyDir.
const DISK: &str = "";
const MEMORY: &str = "Memory";

/// Two users; the second one owns no other files.
const ROOT: u32 = 0;
const USER: u32 = 1001;

cases! { scratch_volumes(cluster):
    disk: directory(DISK);
    memory: directory(MEMORY);
    disk_0644_root: file(DISK, ROOT, "0644", "-rw-r--r--");
    disk_0644_user: file(DISK, USER, "0644", "-rw-r--r--");
    disk_0666_root: file(DISK, ROOT, "0666", "-rw-rw-rw-");
    disk_0666_user: file(DISK, USER, "0666", "-rw-rw-rw-");
    disk_0777_root: file(DISK, ROOT, "0777", "-rwxrwxrwx");
    disk_0777_user: file(DISK, USER, "0777", "-rwxrwxrwx");
    memory_0644_root: file(MEMORY, ROOT, "0644", "-rw-r--r--");
    memory_0644_user: file(MEMORY, USER, "0644", "-rw-r--r--");
    memory_0666_root: file(MEMORY, ROOT, "0666", "-rw-rw-rw-");
    memory_0666_user: file(MEMORY, USER, "0666", "-rw-rw-rw-");
    memory_0777_root: file(MEMORY, ROOT, "0777", "-rwxrwxrwx");
    memory_0777_user: file(MEMORY, USER, "0777", "-rwxrwxrwx");
    shared: shared();
}

/// A directory that is writable for everyone. A memory volume must be a separate file system. On disk any file system will
/// do, although upstream's descriptions mention tmpfs there, too.
fn directory(medium: &str) -> Case {
    let case = Case::new("one").mounts("/volume", json!({"emptyDir": {"medium": medium}}));
    if medium == MEMORY {
        // The sticky bit protects users' files from each other.
        case.asks("stat -c %A /volume", "drwxrwxrwt").asks("stat -f -c %T /volume", "tmpfs")
    } else {
        case.asks("stat -c %A /volume", "drwxrwxrwx")
    }
}

/// Checks a file that the container creates with this mode.
fn file(medium: &str, user: u32, mode: &str, shown: &str) -> Case {
    let make = format!("echo new > /volume/file && chmod {mode} /volume/file");
    directory(medium).user(user).asks(make, "").reads("/volume/file", &format!("{shown} {user}:0"), "new")
}

/// One container waits for a file that another one writes.
fn shared() -> Case {
    let wait = "until [ -s /volume/file ]; do sleep 0.1; done; cat /volume/file";
    Case::new("one")
        .mounts("/volume", json!({"emptyDir": {}}))
        .asks(wait, "Hello from beside")
        .beside()
        .shares("/other", "")
        .asks("echo 'Hello from beside' > /other/new && mv /other/new /other/file", "")
}
