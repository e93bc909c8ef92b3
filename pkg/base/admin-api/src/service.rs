//! The commands that control Coracle's service on a machine.
//!
//! Remedies are written for systemd. [`ServiceManager::fit`] rewrites them for other machines.

use serde::{Deserialize, Serialize};

/// The name of each service, with the role that it runs.
const SERVICES: [(&str, &str); 2] = [("coracle", "server"), ("coracle-agent", "agent")];
const SYNC_CLOCK: &str = "Run `timedatectl set-ntp true`";

/// What starts Coracle on a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceManager {
    #[default]
    Systemd,
    OpenRc,
    /// A person, a container, or a program that this version does not know.
    #[serde(other)]
    Other,
}

impl ServiceManager {
    /// The command that applies `verb`, such as `restart`, to the service.
    pub fn command<'a>(self, verb: &'a str, service: &'a str) -> Option<[&'a str; 3]> {
        match self {
            Self::Systemd => Some(["systemctl", verb, service]),
            Self::OpenRc => Some(["rc-service", service, verb]),
            Self::Other => None,
        }
    }

    /// The command that prints the end of the service's log.
    pub fn log_command(self, service: &str) -> Option<String> {
        match self {
            Self::Systemd => Some(format!("journalctl --unit={service} --lines=50")),
            Self::OpenRc => Some(format!("tail -n 50 /var/log/{service}.log")),
            Self::Other => None,
        }
    }

    /// Rewrites three phrases: "run `systemctl restart SERVICE`", "`journalctl --unit=SERVICE --lines=50`", and
    /// "Run `timedatectl set-ntp true`".
    pub fn fit(self, remedy: &str) -> String {
        if self == Self::Systemd {
            return remedy.to_owned();
        }

        let mut text = remedy.replace(SYNC_CLOCK, "Start a time service such as chrony");
        for (service, role) in SERVICES {
            let process = format!("`coracle {role}`");
            let restart = format!("`systemctl restart {service}`");
            text = match self.command("restart", service) {
                Some(own) => text.replace(&restart, &format!("`{}`", own.join(" "))),
                None => text
                    .replace(&format!("Run {restart}"), &format!("Restart {process} with its usual flags"))
                    .replace(&format!("run {restart}"), &format!("restart {process} with its usual flags")),
            };

            let log = format!("`journalctl --unit={service} --lines=50`");
            text = match self.log_command(service) {
                Some(own) => text.replace(&log, &format!("`{own}`")),
                None => text
                    .replace(&format!(". {log}"), ". The output of that process")
                    .replace(&log, &format!("the output of the {role}'s process")),
            };
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_has_only_commands_of_its_machine() {
        let remedy =
            "Run `systemctl restart coracle-agent`. `journalctl --unit=coracle-agent --lines=50` shows its end.";
        assert_eq!(ServiceManager::Systemd.fit(remedy), remedy);
        assert_eq!(
            ServiceManager::OpenRc.fit(remedy),
            "Run `rc-service coracle-agent restart`. `tail -n 50 /var/log/coracle-agent.log` shows its end."
        );
        assert_eq!(
            ServiceManager::Other.fit(remedy),
            "Restart `coracle agent` with its usual flags. The output of that process shows its end."
        );
        assert_eq!(
            ServiceManager::Other
                .fit("Read `journalctl --unit=coracle --lines=50`, and run `systemctl restart coracle`."),
            "Read the output of the server's process, and restart `coracle server` with its usual flags."
        );
    }

    #[test]
    fn a_manager_of_a_later_version_is_some_other() {
        assert_eq!(serde_json::from_str::<ServiceManager>("\"runit\"").unwrap(), ServiceManager::Other);
    }
}
