//! Mounts and loop devices. All operations are idempotent.

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount_bind, mount_change, mount_remount, unmount,
};
use tonic::Status;

pub fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

fn is_mounted(path: &str) -> bool {
    // The mount table contains resolved paths, and the path to the kubelet's directory may be a link.
    let Ok(path) = std::fs::canonicalize(path) else { return false };
    let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    table.lines().any(|line| line.split(' ').nth(4).map(Path::new) == Some(&path))
}

/// Bind-mounts a directory or a file once.
pub fn bind(from: &Path, to: &str, read_only: bool) -> Result<(), Status> {
    if is_mounted(to) {
        return Ok(());
    }
    let place = if from.is_dir() { std::fs::create_dir_all(to) } else { std::fs::write(to, "") };
    place.map_err(internal)?;
    mount_bind(from, to).map_err(internal)?;
    mount_change(to, MountPropagationFlags::PRIVATE).map_err(internal)?;
    if read_only {
        mount_remount(to, MountFlags::BIND | MountFlags::RDONLY, "").map_err(internal)?;
    }
    Ok(())
}

pub fn unbind(path: &str) -> Result<(), Status> {
    while is_mounted(path) {
        unmount(path, UnmountFlags::DETACH).map_err(internal)?;
    }
    let place = Path::new(path);
    let removed = if place.is_dir() { std::fs::remove_dir(place) } else { std::fs::remove_file(place) };
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(internal(error)) })
}

fn losetup(arguments: &[&str]) -> Result<String, Status> {
    let output = Command::new("losetup").args(arguments).output().map_err(internal)?;
    if !output.status.success() {
        return Err(internal(String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the loop device of an image, if there is one.
fn device(image: &str) -> Result<Option<String>, Status> {
    let found = losetup(&["-j", image])?;
    Ok(found.split(':').next().filter(|device| !device.is_empty()).map(str::to_owned))
}

pub fn attach(image: &Path) -> Result<String, Status> {
    let image = image.display().to_string();
    match device(&image)? {
        Some(device) => Ok(device),
        None => Ok(losetup(&["--show", "-f", &image])?.trim().to_owned()),
    }
}

pub fn detach(image: &Path) -> Result<(), Status> {
    match device(&image.display().to_string())? {
        Some(device) => losetup(&["-d", &device]).map(drop),
        None => Ok(()),
    }
}

/// Updates the device to the current size of its image.
pub fn resize(image: &Path) -> Result<(), Status> {
    losetup(&["-c", &attach(image)?]).map(drop)
}
