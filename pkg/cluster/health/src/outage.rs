//! What root learns on a server whose API gives no answer.

use admin_api::problem::{Problem, area};
use admin_api::remedies::{BROKEN_DISK, REJOIN_LOSS, of_lost_quorum};
use admin_api::service::ServiceManager;
use admin_api::status::ServerStatus;

use crate::ClusterHealth;

const RESTART: &str = "`systemctl restart coracle`";
const LOG: &str = "`journalctl --unit=coracle --lines=50`";

pub enum ServerOutage {
    /// Its last run has ended with this error, or its next one would.
    Failed(String),
    /// Its last run has found this damage in its store or its keys.
    Damaged(String, OtherServers),
    /// It does not run, and the disk of its store gives this error.
    DiskUnwritable(String),
    Stopped,
    /// Its process runs, and has not opened the store yet.
    Starting,
    /// Its process runs, and has neither joined a cluster nor created one.
    WithoutCluster,
    Hanging,
    /// It works, but its kubeconfig gets this error.
    PortUnusable(String),
}

/// The rest of the cluster, from which a damaged server can get its store again.
pub enum OtherServers {
    None,
    /// The URL of one that is ready, and so has a quorum.
    Ready(String),
    /// The URL of the first one. None is ready, or this machine does not reach them.
    NotReady(String),
}

impl OtherServers {
    fn remedy(&self) -> String {
        match self {
            Self::Ready(url) => {
                format!("The other servers work. Run `coracle machine rejoin --server {url}` here. {REJOIN_LOSS}")
            }
            Self::NotReady(url) => format!(
                "Leave the data as it is: the other servers do not answer, or have no leader. Run `coracle status` on one of \
                 them, and follow its remedy. Once they work, run `coracle machine rejoin --server {url}` here. {}", of_lost_quorum()
            ),
            Self::None => "Run `coracle recover FILE --to latest` with your recovery file. Without one, give the directory of the \
                backups, such as /var/lib/coracle/snapshots. It takes the newest backup, so later changes of objects are \
                lost; the data of PVCs stays. If only the end of the log is damaged, `coracle server --cluster-reset` loses \
                less: it keeps the rest."
                .to_owned(),
        }
    }
}

/// The first command of Coracle that a text has in backticks.
pub(crate) fn first_command(text: &str) -> Option<&str> {
    text.split('`').skip(1).step_by(2).find(|quoted| quoted.starts_with("coracle "))
}

impl ServerOutage {
    pub fn problem(&self, name: &str, manager: ServiceManager) -> Problem {
        let (reason, cause, remedy) = match self {
            Self::Failed(error) => {
                let first = first_command(error)
                    .map_or("Remove that cause".to_owned(), |it| format!("Use `{it}` as the error says"));
                ("ServerFailed", format!("it cannot run: {error}"), format!("{first}, then run {RESTART}."))
            }
            Self::Damaged(damage, others) => ("ServerFailed", format!("it cannot run: {damage}"), others.remedy()),
            Self::DiskUnwritable(error) => (
                "ServerFailed",
                format!("it cannot run: its disk refuses writes: {error}"),
                BROKEN_DISK.replace("NAME", name),
            ),
            Self::Stopped => {
                ("ServerSilent", "it does not run".to_owned(), format!("Run {RESTART}. {LOG} shows its end."))
            }
            Self::Starting => ("ServerNotReady", "it is starting".to_owned(), format!("If this lasts, read {LOG}.")),
            Self::WithoutCluster => (
                "ServerNotReady",
                "it has no data, and waits for its cluster".to_owned(),
                format!(
                    "Switch the other servers on; {LOG} says what it waits for. Only if this is the first server of a new \
                     cluster, run `install.sh server --cluster-init`."
                ),
            ),
            Self::Hanging => {
                ("ServerSilent", "its process hangs".to_owned(), format!("Run {RESTART}. Its pods keep running."))
            }
            Self::PortUnusable(error) => (
                "APIUnreachable",
                format!("it runs, but its API cannot be used: {error}"),
                format!("Unless this machine's firewall closes the port, run {RESTART}. That writes a new kubeconfig."),
            ),
        };
        let message = format!("server {name}: {cause}");
        Problem::new(area::SERVERS, reason, name, message, &manager.fit(&remedy)).failing_status()
    }

    /// All that is known without the server. `symptom` is the error of a request.
    pub fn health(&self, name: &str, manager: ServiceManager, symptom: &str) -> ClusterHealth {
        let mut health = ClusterHealth::default();
        health.status.servers.push(ServerStatus {
            name: name.to_owned(),
            address: "-".to_owned(),
            role: "-",
            state: "does not answer".to_owned(),
            ..ServerStatus::default()
        });

        let unchecked = Problem::unchecked(area::SERVERS, "the cluster", symptom).failing_status();
        health.status.problems = vec![self.problem(name, manager), Problem { subject: name.to_owned(), ..unchecked }];
        health
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_in_an_error_is_the_remedy() {
        let remedy = |error: &str| ServerOutage::Failed(error.to_owned()).problem("a", ServiceManager::OpenRc).remedy;
        assert!(
            remedy("`vip` is taken; run `coracle settings unset vip`").starts_with("Use `coracle settings unset vip`")
        );
        assert_eq!(remedy("coracle has no `vip`"), "Remove that cause, then run `rc-service coracle restart`.");
    }

    #[test]
    fn only_a_single_server_gives_up_changes_for_a_damaged_store() {
        let url = || "https://192.0.2.2:6443".to_owned();
        for others in [OtherServers::Ready(url()), OtherServers::NotReady(url())] {
            let remedy = others.remedy();
            assert!(remedy.contains("`coracle machine rejoin --server https://192.0.2.2:6443`"), "{remedy}");
            assert!(!remedy.contains("reset") && !remedy.contains("coracle recover"), "{remedy}");
        }
        assert_eq!(first_command(&OtherServers::None.remedy()), Some("coracle recover FILE --to latest"));
    }
}
