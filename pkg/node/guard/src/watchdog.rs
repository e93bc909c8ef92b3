//! The kernel's watchdog, which resets the machine unless it is fed.

use std::ffi::c_int;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use failover::permit::protocol::{FEED_EVERY, TIMER};
use rustix::fs::{major, minor};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

pub const DEFAULT_DEVICE: &str = "/dev/watchdog";

/// `struct watchdog_info`, which begins with the driver's abilities.
type Info = [u32; 10];
const GET_SUPPORT: Opcode = opcode::read::<Info>(b'W', 0);
const SET_TIMEOUT: Opcode = opcode::read_write::<c_int>(b'W', 6);
const GET_TIMEOUT: Opcode = opcode::read::<c_int>(b'W', 7);
/// The watchdog goes on when its owner dies.
const MAGIC_CLOSE: u32 = 0x100;
/// The number of `/dev/watchdog`, which stands for the first watchdog.
const FIRST: (u32, u32) = (10, 130);
/// A guard that was just killed has the device for a moment longer.
const BUSY_PAUSE: Duration = Duration::from_millis(20);
const BUSY_ATTEMPTS: usize = 10;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}: {}", .0.display(), .1)]
    Device(PathBuf, io::Error),
    #[error("{} is no watchdog", .0.display())]
    NoWatchdog(PathBuf),
    #[error("another program has {}, such as systemd with RuntimeWatchdogSec", .0.display())]
    Busy(PathBuf),
    #[error("{} cannot be stopped once it runs (nowayout)", .0.display())]
    NoWayOut(PathBuf),
    #[error("the kernel does not tell whether {} can be stopped (nowayout), which needs CONFIG_WATCHDOG_SYSFS", .0.display())]
    UnknownWayOut(PathBuf),
    #[error("{} stops when its owner dies", .0.display())]
    NoMagicClose(PathBuf),
    #[error("{} does not take a timeout of {} s", .0.display(), TIMER.as_secs())]
    Timeout(PathBuf),
}

/// A running watchdog. It goes on when this is dropped.
pub struct Watchdog(File);

impl Watchdog {
    /// Starts the watchdog, or feeds one that runs. One that `may_run` already must be fed even if it cannot be stopped.
    pub async fn start(path: &Path, may_run: bool) -> Result<Self, Error> {
        if path == Path::new(DEFAULT_DEVICE) && !path.exists() {
            // If this fails, the device is still missing.
            let _ = tokio::process::Command::from(component_base::programs::command("modprobe"))
                .arg("softdog")
                .stdin(Stdio::null())
                .output()
                .await;
        }
        let setting = nowayout_file(path)?;
        // Opening a watchdog starts it, so this comes first.
        if !may_run {
            check_way_out(path, &setting)?;
        }
        let watchdog = Self(open(path).await?);
        let mut info = Info::default();
        watchdog.control::<GET_SUPPORT, _>(&mut info).map_err(|_| Error::NoWatchdog(path.to_owned()))?;
        let error = match (info[0] & MAGIC_CLOSE, watchdog.set_timeout()) {
            (0, _) => Error::NoMagicClose(path.to_owned()),
            (_, Ok(timeout)) if timeout > 2 * FEED_EVERY && timeout <= TIMER => return Ok(watchdog),
            _ => Error::Timeout(path.to_owned()),
        };
        watchdog.stop().map_err(|error| Error::Device(path.to_owned(), error))?;
        Err(error)
    }

    pub fn feed(&self) -> io::Result<()> {
        (&self.0).write_all(b".")
    }

    pub fn stop(mut self) -> io::Result<()> {
        self.0.write_all(b"V")
    }

    /// Returns the timeout that the driver has chosen.
    fn set_timeout(&self) -> io::Result<Duration> {
        let mut seconds = TIMER.as_secs() as c_int;
        self.control::<SET_TIMEOUT, _>(&mut seconds)?;
        self.control::<GET_TIMEOUT, _>(&mut seconds)?;
        Ok(Duration::from_secs(seconds.unsigned_abs().into()))
    }

    fn control<const OPCODE: Opcode, T>(&self, value: &mut T) -> io::Result<()> {
        // SAFETY: each opcode above is used with the type from which it is made, and that consists of integers.
        #[allow(unsafe_code)]
        Ok(unsafe { ioctl(&self.0, Updater::<OPCODE, T>::new(value)) }?)
    }
}

fn nowayout_file(path: &Path) -> Result<PathBuf, Error> {
    let device = fs::metadata(path).map_err(|error| Error::Device(path.to_owned(), error))?;
    if !device.file_type().is_char_device() {
        return Err(Error::NoWatchdog(path.to_owned()));
    }
    let setting = match (major(device.rdev()), minor(device.rdev())) {
        FIRST => "/sys/class/watchdog/watchdog0/nowayout".to_owned(),
        (major, minor) => format!("/sys/dev/char/{major}:{minor}/nowayout"),
    };
    Ok(setting.into())
}

fn check_way_out(device: &Path, setting: &Path) -> Result<(), Error> {
    match fs::read_to_string(setting).as_deref().map(str::trim) {
        Ok("0") => Ok(()),
        Ok("1") => Err(Error::NoWayOut(device.to_owned())),
        _ => Err(Error::UnknownWayOut(device.to_owned())),
    }
}

async fn open(path: &Path) -> Result<File, Error> {
    for _ in 0..BUSY_ATTEMPTS {
        match File::options().write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => tokio::time::sleep(BUSY_PAUSE).await,
            opened => return opened.map_err(|error| Error::Device(path.to_owned(), error)),
        }
    }
    Err(Error::Busy(path.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_no_watchdog_and_stays_as_it_is() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(matches!(Watchdog::start(file.path(), false).await, Err(Error::NoWatchdog(_))));
        assert_eq!(fs::read(file.path()).unwrap(), b"");
        assert!(matches!(Watchdog::start(&file.path().with_extension("missing"), false).await, Err(Error::Device(..))));
    }

    #[test]
    fn only_a_watchdog_that_is_known_to_stop_is_trusted() {
        let dir = tempfile::tempdir().unwrap();
        let setting = dir.path().join("nowayout");
        assert!(matches!(check_way_out(dir.path(), &setting), Err(Error::UnknownWayOut(_))));
        fs::write(&setting, "1\n").unwrap();
        assert!(matches!(check_way_out(dir.path(), &setting), Err(Error::NoWayOut(_))));
        fs::write(&setting, "0\n").unwrap();
        check_way_out(dir.path(), &setting).unwrap();
    }
}
