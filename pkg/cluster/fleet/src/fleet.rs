//! The machines of a file: their checks and locks, and all commands but `apply`.

use std::time::Duration;

use admin_api::status::ClusterStatus;
use client::Client;
use component_base::task::spawn_blocking;
use futures::future::LocalBoxFuture;
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::api::{ClusterApi, check_kubeconfig, readdressed};
use crate::facts::MachineFacts;
use crate::file::{Machine, host_and_port, with_port};
use crate::lock::MachineLocks;
use crate::places::ServiceSettings;
use crate::plan::{self, MachineAction, MachineHealth, PlanStep};
use crate::{BinaryInfo, ClusterFile, Error, release};

/// The pause between two looks at a machine that is returning. It grows by half each time.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(3);

pub struct Fleet<'a> {
    pub file: ClusterFile,
    pub program: BinaryInfo,
    /// How long one machine may take for one step.
    pub patience: Duration,
    /// Gets each line of progress.
    pub say: &'a dyn Fn(&str),
    /// Asks the user a question, and returns true for yes.
    pub confirm: &'a dyn Fn(&str) -> bool,
    /// The same for a question whose answer is yes if nobody can be asked.
    pub allows: &'a dyn Fn(&str) -> bool,
    pub remover: &'a dyn MachineRemover,
}

/// Takes a machine out of the cluster, with its volumes and pods.
pub trait MachineRemover {
    /// Shows the data that only this machine holds.
    fn show<'a>(&'a self, client: Client, name: &'a str) -> LocalBoxFuture<'a, Result<(), Error>>;
    /// Returns false if the user does not agree.
    fn remove<'a>(&'a self, client: Client, name: &'a str) -> LocalBoxFuture<'a, Result<bool, Error>>;
}

/// The machines, and the cluster's view of them.
pub(crate) struct ClusterSurvey<'a> {
    pub steps: Vec<PlanStep<'a>>,
    pub api: ClusterApi<'a>,
    /// `None` if no server runs.
    pub status: Option<Result<ClusterStatus, Error>>,
}

impl Fleet<'_> {
    /// Closes the connections to the machines.
    pub async fn close(&self) {
        join_all(self.file.machines.iter().map(|machine| machine.login.connection.close())).await;
    }

    /// `ask` is one of the two kinds of question.
    pub(crate) async fn is_confirmed(&self, ask: &dyn Fn(&str) -> bool, question: &str) -> bool {
        let is_confirmed = ask(question);
        // The lock may have been lost while the question was open.
        tokio::task::yield_now().await;
        is_confirmed
    }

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
        self.within(self.patience, attempt).await
    }

    /// The same with a shorter limit.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        attempt: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + limit.min(self.patience);
        let mut last = Error::NoServer;
        let mut pause = FIRST_PAUSE;
        while let Ok(outcome) = timeout_at(deadline, attempt()).await {
            match outcome {
                Ok(value) => return Ok(value),
                Err(error) => last = error,
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 3 / 2).min(LONGEST_PAUSE);
        }
        Err(last)
    }

    /// Returns the facts of the machines that answer, and the problems of the others.
    pub(crate) async fn inspect(&self) -> (Vec<(&Machine, MachineFacts)>, Vec<String>) {
        let all = join_all(
            self.file.machines.iter().map(|machine| self.in_time(machine, MachineFacts::of(machine, self.program))),
        )
        .await;
        let mut found = Vec::new();
        let mut problems = Vec::new();
        for (machine, outcome) in self.file.machines.iter().zip(all) {
            match outcome {
                Ok(facts) => found.push((machine, facts)),
                Err(error) => problems.push(error.to_string()),
            }
        }
        (found, problems)
    }

    /// Checks every machine, and returns a step for each.
    async fn steps(&self) -> Result<Vec<PlanStep<'_>>, Error> {
        let archives = self.file.archives.clone();
        let (releases, (found, mut problems)) =
            tokio::join!(spawn_blocking(move || release::read_all(&archives)), self.inspect());
        let releases = releases.unwrap_or_else(|panicked| Err(vec![format!("cannot read the archives: {panicked}")]));
        let releases = releases.map_err(|unusable| problems.extend(unusable)).unwrap_or_default();
        // Without all machines, the plan's own problems would mislead.
        Error::unless_empty(problems)?;
        plan::steps(found, &releases).map_err(Error::Problems)
    }

    /// Finds the steps, asks the cluster about the machines, and prints the result.
    pub(crate) async fn survey(&self) -> Result<ClusterSurvey<'_>, Error> {
        let mut steps = self.steps().await?;
        let api = self.api(&steps);
        let is_serving = |step: &PlanStep<'_>| {
            step.machine.is_server && matches!(step.action, MachineAction::Nothing | MachineAction::Restart)
        };
        let status = if steps.iter().any(is_serving) { Some(api.status().await) } else { None };
        if let Some(Ok(status)) = &status {
            api.review(&mut steps, status).await?;
        }
        for step in &steps {
            self.tell(step.machine, step);
            for key in &step.machine.unused_keys {
                self.tell(step.machine, format!("does not get {key}: the {} has no such flag", step.machine.role()));
            }
        }
        Ok(ClusterSurvey { steps, api, status })
    }

    /// Locks all servers, in the same order in every run. The first lock decides between two runs.
    pub(crate) async fn lock(&self) -> Result<MachineLocks, Error> {
        let mut servers: Vec<&Machine> = self.file.machines.iter().filter(|machine| machine.is_server).collect();
        servers.sort_by_key(|server| server.login.place());
        let mut locks = MachineLocks::default();
        for server in servers {
            match self.in_time(server, locks.take(&server.login)).await {
                Ok(()) => {}
                Err(error @ Error::Locked { .. }) => return Err(error),
                // Other machines may have problems too.
                Err(error) => return Err(self.steps().await.err().unwrap_or(error)),
            }
        }
        Ok(locks)
    }

    /// Members come first, because only they can answer at the start. An outdated server must never speak for the cluster.
    fn api<'s>(&self, steps: &[PlanStep<'s>]) -> ClusterApi<'s> {
        let mut servers: Vec<&PlanStep<'s>> =
            steps.iter().filter(|step| step.machine.is_server && step.action != MachineAction::Rejoin).collect();
        servers.sort_by_key(|step| {
            (step.action == MachineAction::Join, step.facts.running.is_none(), !step.machine.serves_api())
        });
        ClusterApi::new(servers.into_iter().map(|step| step.machine), self.program)
    }

    /// The nodes and servers that are not in the file.
    pub(crate) async fn strangers(
        &self,
        api: &ClusterApi<'_>,
        status: &ClusterStatus,
        steps: &[PlanStep<'_>],
    ) -> Result<Vec<String>, Error> {
        let mut names = api.node_names().await?;
        names.extend(status.servers.iter().map(|server| server.name.clone()));
        names.retain(|name| steps.iter().all(|step| step.facts.name != *name));
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Says what `apply` would do. Fails if a server does not work, and no step would change that.
    pub fn plan(&self) -> LocalBoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let ClusterSurvey { steps, api, status } = self.survey().await?;
            let Some(status) = status.transpose()? else { return Ok(()) };
            for step in steps.iter().filter(|step| step.facts.is_member() && step.machine.runs_node()) {
                if api.mark(&step.facts.name, step.machine, false).await? {
                    self.tell(step.machine, "change labels and taints");
                }
            }
            for name in self.strangers(&api, &status, &steps).await? {
                (self.say)(&format!(
                    "{name} is not in the file: move its volumes, drain and remove it, after a confirmation"
                ));
                self.remover.show(api.client().await?, &name).await?;
            }
            for PlanStep { machine, facts, .. } in api.namesakes(&steps).await? {
                self.tell(
                    machine,
                    format!("replaces the node {}: remove that first, after a confirmation", facts.name),
                );
                self.remover.show(api.client().await?, &facts.name).await?;
            }
            let failing = steps.iter().filter(|step| step.is(MachineAction::Nothing, true)).filter_map(|step| {
                match &step.health {
                    MachineHealth::Failing(why) => Some(step.machine.login.error(why).to_string()),
                    _ => None,
                }
            });
            Error::unless_ready(failing.collect())
        })
    }

    /// The administrator's kubeconfig, with an address for other machines.
    pub fn kubeconfig(&self) -> LocalBoxFuture<'_, Result<String, Error>> {
        Box::pin(async move {
            let api = ClusterApi::new(self.file.machines.iter().filter(|machine| machine.serves_api()), self.program);
            let status = api.status().await?;
            let server = api.server().await?;
            let places = ServiceSettings::of(server, self.program).await?;
            let own = api_address(server, &places, &status)?;
            let shared = self.file.api_address.as_deref().or(server.setting("vip")).map(host_and_port);
            let (host, port) = shared.unwrap_or((host_and_port(&own).0, None));
            let address = with_port(host, port.or(host_and_port(&own).1).unwrap_or_default());
            let text = server.login.call("cat", &[&places.kubeconfig]).await?;
            let (text, _) =
                readdressed(&text, &address).ok_or_else(|| server.login.error("its kubeconfig names no server"))?;
            check_kubeconfig(&text).map_err(|why| server.login.error(why))?;
            Ok(text)
        })
    }
}

/// `HOST:PORT` at which other machines reach a server's API. It may differ from its address for SSH.
pub(crate) fn api_address(server: &Machine, places: &ServiceSettings, status: &ClusterStatus) -> Result<String, Error> {
    let member =
        status.server(&places.node_name).ok_or_else(|| server.login.error("it is no member of the cluster"))?;
    Ok(with_port(host_and_port(&member.address).0, &places.api_port))
}
