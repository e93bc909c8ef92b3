//! The machines of a file: their checks and locks, and all commands but `apply`.

use std::time::Duration;

use futures::future::join_all;
use tokio::process::Child;
use tokio::time::{Instant, timeout_at};

use crate::api::{Api, Status, check_kubeconfig, readdressed};
use crate::facts::Facts;
use crate::file::{Machine, host_and_port};
use crate::plan::{self, Action, Step};
use crate::{ClusterFile, Error, Program, release};

/// The pause between two looks at a machine that is returning.
const PAUSE: Duration = Duration::from_millis(300);

pub struct Fleet<'a> {
    pub file: ClusterFile,
    pub program: Program,
    /// How long one machine may take for one step.
    pub patience: Duration,
    /// Gets each line of progress.
    pub say: &'a dyn Fn(&str),
    /// Asks the user a question, and returns true for yes.
    pub confirm: &'a dyn Fn(&str) -> bool,
}

impl Fleet<'_> {
    pub(crate) fn tell(&self, machine: &Machine, what: impl std::fmt::Display) {
        let width = self.file.machines.iter().map(|machine| machine.address().len()).max().unwrap_or(0);
        (self.say)(&format!("{:<width$}  {what}", machine.address()));
    }

    pub(crate) async fn in_time<T>(
        &self,
        machine: &Machine,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let late = |_| {
            machine
                .login
                .error(format!("it did not finish within {:?}; see `journalctl -u 'coracle*'` there", self.patience))
        };
        tokio::time::timeout(self.patience, work).await.map_err(late)?
    }

    /// Tries until it works. Returns the last error if the patience ends first.
    pub(crate) async fn until<T>(&self, attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
        let (deadline, mut last) = (Instant::now() + self.patience, Error::NoServer);
        while let Ok(outcome) = timeout_at(deadline, attempt()).await {
            match outcome {
                Ok(value) => return Ok(value),
                Err(error) => last = error,
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(last)
    }

    /// Returns the facts of the machines that answer, and the problems of the others.
    async fn inspect(&self) -> (Vec<(&Machine, Facts)>, Vec<String>) {
        let all = join_all(self.file.machines.iter().map(|machine| self.in_time(machine, Facts::of(machine)))).await;
        let (mut found, mut problems) = (Vec::new(), Vec::new());
        for (machine, outcome) in self.file.machines.iter().zip(all) {
            match outcome {
                Ok(facts) => found.push((machine, facts)),
                Err(error) => problems.push(error.to_string()),
            }
        }
        (found, problems)
    }

    /// Checks every machine, and returns a step for each.
    pub(crate) async fn steps(&self) -> Result<Vec<Step<'_>>, Error> {
        let archive = self.file.archive.clone();
        let (digest, (found, mut problems)) =
            tokio::join!(tokio::task::spawn_blocking(move || release::program_digest(&archive)), self.inspect());
        let digest = digest.unwrap_or_else(|panicked| Err(Error::file(&self.file.archive)(panicked)));
        let digest = digest.map_err(|error| problems.push(error.to_string())).unwrap_or_default();
        // Without all machines, the plan's own problems would mislead.
        Error::unless_empty(problems)?;
        plan::steps(found, &digest).map_err(Error::Problems)
    }

    /// Locks all servers, in the same order in every run. The first lock decides between two runs.
    pub(crate) async fn lock(&self) -> Result<Vec<Child>, Error> {
        let mut servers: Vec<&Machine> = self.file.machines.iter().filter(|machine| machine.is_server).collect();
        servers.sort_by_key(|server| server.login.place());
        let mut locks = Vec::new();
        for server in servers {
            match self.in_time(server, server.login.lock()).await {
                Ok(lock) => locks.push(lock),
                Err(error @ Error::Locked(_)) => return Err(error),
                // Other machines may have problems too.
                Err(error) => return Err(self.steps().await.err().unwrap_or(error)),
            }
        }
        Ok(locks)
    }

    /// Members come first, because only they can answer at the start.
    pub(crate) fn api<'s>(&self, steps: &[Step<'s>]) -> Api<'s> {
        let mut servers: Vec<&Step<'s>> = steps.iter().filter(|step| step.machine.is_server).collect();
        servers.sort_by_key(|step| {
            (step.action == Action::Join, step.facts.running.is_none(), !step.machine.serves_api())
        });
        Api::new(servers.into_iter().map(|step| step.machine), self.program)
    }

    /// The nodes and servers that are not in the file.
    pub(crate) async fn strangers(
        &self,
        api: &Api<'_>,
        status: &Status,
        steps: &[Step<'_>],
    ) -> Result<Vec<String>, Error> {
        let mut names = api.node_names().await?;
        names.extend(status.servers.iter().map(|server| server.name.clone()));
        names.retain(|name| steps.iter().all(|step| step.facts.name != *name));
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Says what `apply` would do.
    pub async fn plan(&self) -> Result<(), Error> {
        let steps = self.steps().await?;
        steps.iter().for_each(|step| self.tell(step.machine, step));
        if !steps.iter().any(|step| step.machine.is_server && step.facts.running.is_some()) {
            return Ok(());
        }
        let api = self.api(&steps);
        let status = api.status().await?;
        for step in steps.iter().filter(|step| step.facts.is_member() && step.machine.runs_node()) {
            if api.mark(&step.facts.name, step.machine, false).await? {
                self.tell(step.machine, "change labels and taints");
            }
        }
        for name in self.strangers(&api, &status, &steps).await? {
            (self.say)(&format!("{name} is not in the file: drain and remove it, after a confirmation"));
        }
        Ok(())
    }

    /// The administrator's kubeconfig, with an address for other machines.
    pub async fn kubeconfig(&self) -> Result<String, Error> {
        let api = Api::new(self.file.machines.iter().filter(|machine| machine.serves_api()), self.program);
        let status = api.status().await?;
        let server = api.server().await?;
        let own = self.api_address(server, &Facts::of(server).await?, &status).await?;
        let shared = self.file.api_address.as_deref().or(server.setting("vip")).map(host_and_port);
        let (host, port) = shared.unwrap_or((host_and_port(&own).0, None));
        let address = joined(host, port.or(host_and_port(&own).1).unwrap_or_default());
        let text = server.login.call("kubeconfig", &[]).await?;
        let (text, _) =
            readdressed(&text, &address).ok_or_else(|| server.login.error("its kubeconfig names no server"))?;
        check_kubeconfig(&text).map_err(|why| server.login.error(why))?;
        Ok(text)
    }

    /// `HOST:PORT` at which other machines reach a server's API. It may differ from its address for SSH.
    pub(crate) async fn api_address(&self, server: &Machine, facts: &Facts, status: &Status) -> Result<String, Error> {
        let member = status.server(&facts.name).ok_or_else(|| server.login.error("it is no member of the cluster"))?;
        Ok(joined(host_and_port(&member.address).0, server.login.call("api_port", &[]).await?.trim()))
    }

    /// Removes Coracle and its data from all machines, after a confirmation. Returns false without one.
    pub async fn reset(&self) -> Result<bool, Error> {
        Error::unless_empty(self.inspect().await.1)?;
        let _locks = self.lock().await?;
        let all: Vec<&str> = self.file.machines.iter().map(Machine::address).collect();
        if !(self.confirm)(&format!(
            "Delete the cluster with all its objects, volumes and local snapshots from {}?",
            all.join(", ")
        )) {
            return Ok(false);
        }
        let uninstall = async |machine: &Machine| {
            self.in_time(machine, machine.login.call("uninstall", &[])).await.map(|_| self.tell(machine, "uninstalled"))
        };
        join_all(self.file.machines.iter().map(uninstall)).await.into_iter().collect::<Result<(), _>>().map(|()| true)
    }
}

fn joined(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
