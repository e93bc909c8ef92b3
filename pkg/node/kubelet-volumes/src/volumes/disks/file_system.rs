//! Creates, checks, mounts and grows file systems on block devices, like upstream.

use std::path::{Path, PathBuf};

use crate::volumes::VolumeError;
use crate::volumes::tools::{HostTools, ToolOutput};

pub const TYPE_DEFAULT: &str = "ext4";
/// Exit codes of `fsck`: errors were corrected, or left uncorrected.
const CORRECTED: i32 = 1;
const UNCORRECTED: i32 = 4;
/// The exit code of `blkid` if it recognises nothing.
const NOTHING: i32 = 2;

/// A device with its mount parameters.
#[derive(Clone, Debug)]
pub struct DeviceMount {
    pub device: PathBuf,
    pub at: PathBuf,
    pub fs_type: String,
    pub options: Vec<String>,
}

fn refused(why: String) -> VolumeError {
    VolumeError::Refused(why)
}

impl DeviceMount {
    fn is_read_only(&self) -> bool {
        self.options.iter().any(|option| option == "ro")
    }

    /// Mounts the device, and creates the file system first if the device is empty.
    pub async fn run(&self, tools: &dyn HostTools) -> Result<(), VolumeError> {
        // The type becomes part of a program's name.
        if !self.fs_type.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.')) {
            return Err(refused(format!("invalid file system type {:?}", self.fs_type)));
        }
        let device = self.device.display().to_string();
        let found = format_of(tools, &device).await;
        let found = found.map_err(|error| refused(format!("failed to get disk format of disk {device}: {error}")))?;
        match found {
            None if self.is_read_only() => {
                return Err(refused(format!(
                    "cannot mount unformatted disk {device} as we are manipulating it in read-only mode"
                )));
            }
            None => self.format(tools, &device).await?,
            Some(_) if self.is_read_only() => {}
            Some(found) => {
                if found != self.fs_type {
                    tracing::warn!(device, wanted = self.fs_type, found, "the disk has another file system");
                }
                check(tools, &device).await?;
            }
        }
        let at = self.at.display().to_string();
        mount(tools, &self.fs_type, &self.options, &device, &at).await
    }

    async fn format(&self, tools: &dyn HostTools, device: &str) -> Result<(), VolumeError> {
        // Do not ask questions, and reserve no space for root.
        let mut arguments = match self.fs_type.as_str() {
            "ext3" | "ext4" => vec!["-F", "-m0"],
            "xfs" => vec!["-f"],
            _ => Vec::new(),
        };
        arguments.push(device);
        tracing::info!(device, fs_type = self.fs_type, "creating a file system on an empty disk");
        let answer = tools.run(&format!("mkfs.{}", self.fs_type), &arguments).await?;
        if answer.is_ok() {
            return Ok(());
        }
        Err(refused(format!(
            "format of disk {device:?} failed: type:({:?}) target:({:?}) options:({:?}) errcode:({}) output:({}) ",
            self.fs_type,
            self.at.display().to_string(),
            with_defaults(&self.options),
            answer.status(),
            answer.said
        )))
    }
}

fn with_defaults(options: &[String]) -> String {
    let mut options: Vec<&str> = options.iter().map(String::as_str).collect();
    options.sort();
    options.dedup();
    options.push("defaults");
    options.join(",")
}

/// Mounts a device with the node's `mount`.
async fn mount(
    tools: &dyn HostTools,
    fs_type: &str,
    options: &[String],
    device: &str,
    at: &str,
) -> Result<(), VolumeError> {
    run_mount(tools, &["-t", fs_type, "-o", &with_defaults(options), device, at]).await
}

/// Runs the node's `mount`.
pub async fn run_mount(tools: &dyn HostTools, arguments: &[&str]) -> Result<(), VolumeError> {
    let answer = tools.run("mount", arguments).await?;
    if answer.is_ok() {
        return Ok(());
    }
    Err(refused(format!(
        "mount failed: {}\nMounting command: mount\nMounting arguments: {}\nOutput: {}",
        answer.status(),
        arguments.join(" "),
        answer.said.trim()
    )))
}

/// The content of the device: the type of its file system, a description of anything else, or `None` if it is empty.
async fn format_of(tools: &dyn HostTools, device: &str) -> Result<Option<String>, VolumeError> {
    let answer = tools.run("blkid", &["-p", "-s", "TYPE", "-s", "PTTYPE", "-o", "export", device]).await?;
    match answer {
        ToolOutput { code: Some(NOTHING), .. } => Ok(None),
        ToolOutput { code: Some(0), said } => {
            let value = |key: &str| {
                said.lines()
                    .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
                    .filter(|value| !value.is_empty())
            };
            // A partitioned disk must never be formatted.
            let table = value("PTTYPE").map(|_| "unknown data, probably partitions");
            Ok(table.or(value("TYPE")).map(str::to_owned))
        }
        answer => Err(refused(format!("{}: {}", answer.status(), answer.said.trim()))),
    }
}

/// Repairs the file system. A disk with uncorrectable errors is not mounted.
async fn check(tools: &dyn HostTools, device: &str) -> Result<(), VolumeError> {
    let answer = match tools.run("fsck", &["-a", device]).await {
        Err(VolumeError::NoTool { .. }) => {
            tracing::warn!(device, "fsck is not installed on this node; mounting the disk unchecked");
            return Ok(());
        }
        answer => answer?,
    };
    match answer.code {
        Some(0) => {}
        Some(CORRECTED) => tracing::info!(device, "fsck corrected errors"),
        Some(UNCORRECTED) => {
            let said = answer.said;
            return Err(refused(format!("'fsck' found errors on device {device} but could not correct them: {said}")));
        }
        _ => tracing::warn!(device, status = answer.status(), said = answer.said, "cannot check disk"),
    }
    Ok(())
}

/// Grows the mounted file system to the size of its device.
pub async fn grow(tools: &dyn HostTools, device: &Path, at: &Path) -> Result<(), VolumeError> {
    let device = device.display().to_string();
    let at = at.display().to_string();
    let found = format_of(tools, &device).await;
    let found = found
        .map_err(|error| refused(format!("ResizeFS.Resize - error checking format for device {device}: {error}")))?;
    let (program, arguments) = match found.as_deref() {
        // There is no file system to grow.
        None => return Ok(()),
        Some("ext3" | "ext4") => ("resize2fs", vec![device.as_str()]),
        Some("xfs") => ("xfs_growfs", vec!["-d", &at]),
        Some("btrfs") => ("btrfs", vec!["filesystem", "resize", "max", &at]),
        Some(found) => {
            return Err(refused(format!(
                "ResizeFS.Resize - resize of format {found} is not supported for device {device} mounted at {at}"
            )));
        }
    };
    let answer = tools.run(program, &arguments).await?;
    if answer.is_ok() {
        return Ok(());
    }
    let status = answer.status();
    let said = answer.said;
    Err(refused(format!("resize of device {device} failed: {status}. {program} output: {said}")))
}

#[cfg(test)]
mod tests {
    use super::super::super::tools::recorded::Recorded;
    use super::*;

    const EXT4: (&str, i32, &str) = ("blkid", 0, "DEVNAME=/dev/x\nTYPE=ext4\n");
    const EMPTY: (&str, i32, &str) = ("blkid", 2, "");

    async fn run(
        answers: &[(&'static str, i32, &'static str)],
        fs_type: &str,
        options: &[&str],
    ) -> (Vec<String>, String) {
        let tools = Recorded::new(answers);
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let mounting = DeviceMount { device: "/dev/x".into(), at: "/at".into(), fs_type: fs_type.into(), options };
        let outcome = mounting.run(&tools).await;
        let calls = tools.calls().into_iter().filter(|call| !call.starts_with("blkid")).collect();
        (calls, outcome.err().map(|error| error.to_string()).unwrap_or_default())
    }

    #[tokio::test]
    async fn only_an_empty_disk_is_formatted() {
        let cases: [(&[_], &str, &[&str], &[&str]); 6] = [
            (&[EMPTY], "ext4", &[], &["mkfs.ext4 -F -m0 /dev/x", "mount -t ext4 -o defaults /dev/x /at"]),
            (&[EMPTY], "xfs", &["noatime"], &["mkfs.xfs -f /dev/x", "mount -t xfs -o noatime,defaults /dev/x /at"]),
            (&[EXT4], "ext4", &[], &["fsck -a /dev/x", "mount -t ext4 -o defaults /dev/x /at"]),
            (&[EXT4], "ext4", &["ro"], &["mount -t ext4 -o ro,defaults /dev/x /at"]),
            (&[EXT4], "xfs", &[], &["fsck -a /dev/x", "mount -t xfs -o defaults /dev/x /at"]),
            (&[("blkid", 0, "PTTYPE=gpt\n")], "ext4", &[], &["fsck -a /dev/x", "mount -t ext4 -o defaults /dev/x /at"]),
        ];
        for (answers, fs_type, options, calls) in cases {
            assert_eq!(
                run(answers, fs_type, options).await,
                (calls.iter().map(|c| (*c).to_owned()).collect(), String::new())
            );
        }
    }

    #[tokio::test]
    async fn failures_have_upstreams_texts() {
        let mount = "mount failed: exit status 32\nMounting command: mount\nMounting arguments: -t ext4 -o defaults /dev/x /at\nOutput: wrong fs type";
        let cases: [(&[_], &str, &[&str], &str); 7] = [
            (&[EXT4, ("mount", 32, "wrong fs type\n")], "ext4", &[], mount),
            (
                &[EMPTY],
                "ext4",
                &["ro"],
                "cannot mount unformatted disk /dev/x as we are manipulating it in read-only mode",
            ),
            (
                &[EMPTY, ("mkfs", 1, "too small")],
                "ext4",
                &[],
                "format of disk \"/dev/x\" failed: type:(\"ext4\") target:(\"/at\") options:(\"defaults\") errcode:(exit status 1) output:(too small) ",
            ),
            (&[EMPTY, ("mkfs", 127, "")], "xfs", &[], "mkfs.xfs is not installed on this node: install xfsprogs"),
            (
                &[("blkid", 4, "no device")],
                "ext4",
                &[],
                "failed to get disk format of disk /dev/x: exit status 4: no device",
            ),
            (
                &[EXT4, ("fsck", 4, "bad")],
                "ext4",
                &[],
                "'fsck' found errors on device /dev/x but could not correct them: bad",
            ),
            (&[], "../x", &[], "invalid file system type \"../x\""),
        ];
        for (answers, fs_type, options, why) in cases {
            assert_eq!(run(answers, fs_type, options).await.1, why);
        }
        for code in [1, 8, 127] {
            assert_eq!(run(&[EXT4, ("fsck", code, "")], "ext4", &[]).await.1, "", "fsck exits with {code}");
        }
    }

    #[tokio::test]
    async fn file_systems_grow_by_their_own_tools() {
        for (found, call) in [
            ("TYPE=ext4", "resize2fs /dev/x"),
            ("TYPE=xfs", "xfs_growfs -d /at"),
            ("TYPE=btrfs", "btrfs filesystem resize max /at"),
        ] {
            let tools = Recorded::new(&[("blkid", 0, found)]);
            grow(&tools, Path::new("/dev/x"), Path::new("/at")).await.expect("grown");
            assert_eq!(tools.calls().last().map(String::as_str), Some(call));
        }
        let tools = Recorded::new(&[("blkid", 0, "TYPE=vfat")]);
        let why = grow(&tools, Path::new("/dev/x"), Path::new("/at")).await.expect_err("it cannot").to_string();
        let expected = "ResizeFS.Resize - resize of format vfat is not supported for device /dev/x mounted at /at";
        assert_eq!(why, expected);
    }
}
