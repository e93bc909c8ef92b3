//! The kernel's table of mounts, in the [format of `mountinfo`](https://man7.org/linux/man-pages/man5/proc_pid_mountinfo.5.html).

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, PartialEq, Eq)]
pub struct Mount<'t> {
    pub id: &'t str,
    /// The ID of the mount that has the mount point.
    pub parent: &'t str,
    /// `major:minor`, which all mounts of one file system share.
    pub device: &'t str,
    /// The part of the file system that is mounted.
    pub root: PathBuf,
    pub at: PathBuf,
    /// The type of the file system, such as `ext4`.
    pub kind: &'t str,
    pub is_writable: bool,
    /// Mounts inside of it propagate to its copies.
    pub is_shared: bool,
}

/// The table of this process.
pub fn read() -> io::Result<String> {
    read_of(Path::new("/proc/self"))
}

/// The table of a process, given its directory in `/proc`. A mount point whose name is not UTF-8, such as that of a USB
/// stick, does not hide the others.
pub fn read_of(process: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(process.join("mountinfo"))?).into_owned())
}

pub fn mounts(table: &str) -> impl Iterator<Item = Mount<'_>> {
    table.lines().filter_map(|line| {
        let (of_mount, of_system) = line.split_once(" - ")?;
        let mut fields = of_mount.split(' ');
        Some(Mount {
            id: fields.next()?,
            parent: fields.next()?,
            device: fields.next()?,
            root: unescape(fields.next()?),
            at: unescape(fields.next()?),
            kind: of_system.split(' ').next()?,
            is_writable: fields.next()?.starts_with("rw"),
            is_shared: fields.any(|field| field.starts_with("shared:")),
        })
    })
}

/// The kernel escapes space, tab, newline and backslash in octal.
fn unescape(text: &str) -> PathBuf {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    escapes.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_gives_a_mount() {
        let table = "36 35 98:0 /mnt1 /a\\040b\\011c rw,noatime master:1 - ext3 /dev/root rw\nshort\n";
        let mount = || Mount {
            id: "36",
            parent: "35",
            device: "98:0",
            root: "/mnt1".into(),
            at: "/a b\tc".into(),
            kind: "ext3",
            is_writable: true,
            is_shared: false,
        };
        assert_eq!(mounts(table).collect::<Vec<_>>(), [mount()]);
        let other = table.replace("rw,noatime master:1", "ro master:1 shared:5");
        assert_eq!(mounts(&other).collect::<Vec<_>>(), [Mount { is_writable: false, is_shared: true, ..mount() }]);
    }

    #[test]
    fn a_name_in_another_encoding_hides_no_mount() {
        let process = tempfile::tempdir().unwrap();
        let table = b"1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 8:17 / /media/B\xfcro rw - vfat /dev/sdb1 rw\n";
        std::fs::write(process.path().join("mountinfo"), table).unwrap();
        let table = read_of(process.path()).unwrap();
        assert_eq!(mounts(&table).map(|mount| mount.kind).collect::<Vec<_>>(), ["ext4", "vfat"]);
    }
}
