//! What root learns on a server whose API gives no answer.

use admin_api::problem::{Problem, area};
use admin_api::status::ServerStatus;

use crate::ClusterHealth;

pub enum ServerOutage {
    /// Its last run has ended with this error, or its next one would.
    Failed(String),
    Stopped,
    /// Its process runs, and has not opened the store yet.
    Starting,
    Hanging,
    /// It works, but its kubeconfig gets this error.
    PortUnusable(String),
}

impl ServerOutage {
    pub fn problem(&self, name: &str) -> Problem {
        const RESTART: &str = "`systemctl restart coracle`";
        const LOG: &str = "`journalctl --unit=coracle --lines=50`";
        let (reason, cause, remedy) = match self {
            Self::Failed(error) => {
                let command = error.split('`').skip(1).step_by(2).find(|quoted| quoted.starts_with("coracle "));
                let first =
                    command.map_or("Remove that cause".to_owned(), |it| format!("Use `{it}` as the error says"));
                ("ServerFailed", format!("it cannot run: {error}"), format!("{first}, then run {RESTART}."))
            }
            Self::Stopped => {
                ("ServerSilent", "it does not run".to_owned(), format!("Run {RESTART}. {LOG} shows its end."))
            }
            Self::Starting => ("ServerNotReady", "it is starting".to_owned(), format!("If this lasts, read {LOG}.")),
            Self::Hanging => ("ServerSilent", "its process hangs".to_owned(), format!("Run {RESTART}.")),
            Self::PortUnusable(error) => (
                "APIUnreachable",
                format!("it runs, but its API cannot be used: {error}"),
                format!("Unless this machine's firewall closes the port, run {RESTART}. That writes a new kubeconfig."),
            ),
        };
        Problem::new(area::SERVERS, reason, name, format!("server {name}: {cause}"), &remedy).failing_status()
    }

    /// All that is known without the server. `symptom` is the error of a request.
    pub fn health(&self, name: &str, symptom: &str) -> ClusterHealth {
        let mut health = ClusterHealth::default();
        health.status.servers.push(ServerStatus {
            name: name.to_owned(),
            address: "-".to_owned(),
            role: "-",
            state: "does not answer".to_owned(),
            ..ServerStatus::default()
        });

        let unchecked = Problem::unchecked(area::SERVERS, "the cluster", symptom).failing_status();
        health.status.problems = vec![self.problem(name), Problem { subject: name.to_owned(), ..unchecked }];
        health
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_in_an_error_is_the_remedy() {
        let remedy = |error: &str| ServerOutage::Failed(error.to_owned()).problem("a").remedy;
        assert!(
            remedy("`vip` is taken; run `coracle settings unset vip`").starts_with("Use `coracle settings unset vip`")
        );
        assert_eq!(remedy("coracle has no `vip`"), "Remove that cause, then run `systemctl restart coracle`.");
    }
}
