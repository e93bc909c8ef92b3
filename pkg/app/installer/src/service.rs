//! The service of a machine, under systemd or OpenRC.

use std::fs;
use std::io::{ErrorKind, Read as _, Seek as _, SeekFrom};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use component_base::programs;
use component_base::programs::answer;
use config::environment_file::EnvironmentFormat;
use config::openrc;

use crate::{ETC_DIR, remove_file, run};

/// OpenRC does not wait for a service, so its script names this socket for the message that systemd would get.
const NOTIFY_SOCKET: &str = "/run/coracle-notify";
const LOOK_AT_LOG_EVERY: Duration = Duration::from_millis(500);
const END_OF_LOG_BYTES: u64 = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Server,
    Agent,
}

impl Role {
    pub const ALL: [Self; 2] = [Self::Server, Self::Agent];

    pub fn as_str(self) -> &'static str {
        if self == Self::Server { "server" } else { "agent" }
    }

    pub fn other(self) -> Self {
        if self == Self::Server { Self::Agent } else { Self::Server }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceManager {
    Systemd,
    OpenRc,
}

impl ServiceManager {
    pub const ALL: [Self; 2] = [Self::Systemd, Self::OpenRc];

    pub fn environment_format(self) -> EnvironmentFormat {
        if self == Self::Systemd { EnvironmentFormat::Systemd } else { EnvironmentFormat::OpenRc }
    }

    pub fn running() -> Option<Self> {
        let runs = |directory, program| Path::new(directory).is_dir() && programs::is_installed(program);
        let systemd = runs("/run/systemd/system", "systemctl").then_some(Self::Systemd);
        systemd.or_else(|| runs("/run/openrc", "rc-service").then_some(Self::OpenRc))
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Service {
    pub manager: ServiceManager,
    pub role: Role,
}

pub fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    run(programs::command("systemctl").args(arguments))
}

impl Service {
    pub fn name(self) -> &'static str {
        if self.role == Role::Server { "coracle" } else { "coracle-agent" }
    }

    pub fn unit(self) -> String {
        format!("{}.service", self.name())
    }

    /// Its unit or script.
    pub fn file(self) -> PathBuf {
        match self.manager {
            ServiceManager::Systemd => Path::new("/etc/systemd/system").join(self.unit()),
            ServiceManager::OpenRc => Path::new(openrc::DIRECTORY).join(self.name()),
        }
    }

    /// The copy of that file which `coracle-uninstall --keep-data` leaves.
    pub fn kept_file(self) -> PathBuf {
        let ending = if self.manager == ServiceManager::Systemd { "service" } else { "openrc" };
        format!("{ETC_DIR}/{}.{ending}.kept", self.name()).into()
    }

    pub fn environment_file(self) -> PathBuf {
        format!("{ETC_DIR}/{}.env", self.name()).into()
    }

    /// Only under OpenRC.
    pub fn log_file(self) -> PathBuf {
        format!("/var/log/{}.log", self.name()).into()
    }

    /// Somebody's own script for OpenRC does not count.
    pub fn is_installed(self) -> bool {
        match self.manager {
            ServiceManager::Systemd => self.file().exists(),
            ServiceManager::OpenRc => {
                fs::read(self.file()).is_ok_and(|script| openrc::is_ours(&String::from_utf8_lossy(&script)))
            }
        }
    }

    pub fn main_process(self) -> Option<i32> {
        let text = match self.manager {
            ServiceManager::Systemd => answer("systemctl", &["show", "--property=MainPID", "--value", &self.unit()]),
            ServiceManager::OpenRc => fs::read_to_string(format!("/run/openrc/options/{}/child_pid", self.name())).ok(),
        };
        text?.trim().parse().ok()
    }

    pub fn start_command(self) -> String {
        match self.manager {
            ServiceManager::Systemd => format!("systemctl start {}", self.name()),
            ServiceManager::OpenRc => format!("rc-service {} start", self.name()),
        }
    }

    pub fn enable(self) -> anyhow::Result<()> {
        match self.manager {
            ServiceManager::Systemd => systemctl(&["--quiet", "enable", &self.unit()]),
            ServiceManager::OpenRc => {
                run(programs::command("rc-update").args(["--quiet", "add", self.name(), "default"]))
            }
        }
    }

    pub fn disable(self) {
        match self.manager {
            ServiceManager::Systemd => answer("systemctl", &["--quiet", "disable", &self.unit()]),
            ServiceManager::OpenRc => answer("rc-update", &["--all", "delete", self.name()]),
        };
    }

    pub fn stop(self) -> anyhow::Result<()> {
        match self.manager {
            ServiceManager::Systemd => systemctl(&["stop", &self.unit()]),
            ServiceManager::OpenRc => run(programs::command("rc-service").args(["--quiet", self.name(), "stop"])),
        }
    }

    /// Returns when it is ready. A server waits for the others of its cluster without a limit.
    pub fn restart(self) -> anyhow::Result<()> {
        let outcome = match self.manager {
            ServiceManager::Systemd => systemctl(&["restart", &self.unit()])
                .map_err(|error| last_error(&self.end_of_log()).map_or(error, |cause| anyhow!("{cause}"))),
            ServiceManager::OpenRc => {
                let outcome = self.restart_under_openrc();
                remove_file(NOTIFY_SOCKET.as_ref()).and(outcome)
            }
        };
        outcome.with_context(|| format!("{} did not start", self.name()))
    }

    /// The last lines of its log, or nothing if that cannot be read.
    pub fn end_of_log(self) -> String {
        let text = match self.manager {
            ServiceManager::Systemd => {
                answer("journalctl", &[&format!("--unit={}", self.unit()), "--lines=20", "--output=cat"])
            }
            ServiceManager::OpenRc => {
                let length = self.log_file().metadata().map_or(0, |file| file.len());
                self.log_after(length.saturating_sub(END_OF_LOG_BYTES)).ok()
            }
        };
        text.unwrap_or_default()
    }

    fn restart_under_openrc(self) -> anyhow::Result<()> {
        answer("rc-service", &[self.name(), "stop"]);
        remove_file(NOTIFY_SOCKET.as_ref())?;
        let socket = UnixDatagram::bind(NOTIFY_SOCKET).context(NOTIFY_SOCKET)?;
        socket.set_read_timeout(Some(LOOK_AT_LOG_EVERY))?;
        let earlier_length = self.log_file().metadata().map_or(0, |file| file.len());
        run(programs::command("rc-service").args(["--quiet", self.name(), "start"]))?;

        let mut message = [0; 1024];
        loop {
            match socket.recv(&mut message) {
                Ok(length) if message[..length].starts_with(b"READY=1") => return Ok(()),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error).context(NOTIFY_SOCKET),
                _ => {}
            }
            if let Some(cause) = last_error(&self.log_after(earlier_length)?) {
                bail!("{cause}");
            }
            if answer("rc-service", &[self.name(), "status"]).is_none() {
                bail!("OpenRC has given it up; see {}", self.log_file().display());
            }
        }
    }

    fn log_after(self, position: u64) -> anyhow::Result<String> {
        let Ok(mut log) = fs::File::open(self.log_file()) else { return Ok(String::new()) };
        // The start may have begun a new file.
        if log.metadata()?.len() >= position {
            log.seek(SeekFrom::Start(position))?;
        }

        let mut bytes = Vec::new();
        log.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// With the indented lines that follow it, which name a missing flag.
fn last_error(log: &str) -> Option<String> {
    let lines = Vec::from_iter(log.lines());
    let at = lines.iter().rposition(|line| line.starts_with("error: "))?;
    let details = lines[at + 1..].iter().take_while(|line| line.starts_with("  ")).map(|line| line.trim());
    Some(Vec::from_iter(lines[at].strip_prefix("error: ").into_iter().chain(details)).join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_error_has_its_details() {
        let log = "error: old\nerror: these were not provided:\n  --server <URL>\n\nUsage: coracle agent\n";
        assert_eq!(last_error(log).as_deref(), Some("these were not provided: --server <URL>"));
        assert_eq!(last_error("INFO ready\n"), None);
    }
}
