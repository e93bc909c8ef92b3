//! Makes the cluster as the file describes it.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::status::ClusterStatus;
use component_base::logging::printable;
use futures::future::LocalBoxFuture;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use serde_json::{Map, Value, json};

use crate::api::ClusterApi;
use crate::facts::{CHANGING, JOINING};
use crate::file::config_text;
use crate::fleet::{ClusterSurvey, api_address};
use crate::health::CHECKS_AT_ONCE;
use crate::places::ServiceSettings;
use crate::plan::{MachineAction, MachineHealth, PlanStep};
use crate::{Error, Fleet, carried};

/// How long an agent may take to find servers that have just started.
const RECONNECT_LIMIT: Duration = Duration::from_secs(30);

impl Fleet<'_> {
    /// Changes nothing unless all machines pass their checks, and stops at the first machine that fails afterwards. Succeeds only
    /// if the cluster sees every server and node working.
    pub fn apply(&self) -> LocalBoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let work = async {
                let ClusterSurvey { steps, api, status } = self.survey().await?;
                let mut run = ApplyRun { fleet: self, api, steps: &steps, closed: BTreeMap::new() };
                run.check(status.as_ref()).await?;
                let outcome = run.change_all(matches!(status, Some(Ok(_)))).await;
                outcome.map_err(|error| Error::Stopped(Box::new(error)))?;
                run.check_ready().await
            };
            self.lock().await?.guard(work).await
        })
    }
}

struct ApplyRun<'a> {
    fleet: &'a Fleet<'a>,
    api: ClusterApi<'a>,
    steps: &'a [PlanStep<'a>],
    /// The lines on what the upgrade closes, each with the addresses of its machines.
    closed: BTreeMap<String, Vec<&'a str>>,
}

/// Waits for all, so that no machine is left in the middle of a step, and returns the first error.
async fn all(work: impl Iterator<Item = impl Future<Output = Result<(), Error>>>) -> Result<(), Error> {
    join_all(work).await.into_iter().collect()
}

impl<'a> ApplyRun<'a> {
    fn with(&self, action: MachineAction, is_server: bool) -> impl Iterator<Item = &'a PlanStep<'a>> + use<'a> {
        self.steps.iter().filter(move |step| step.is(action, is_server))
    }

    /// Lets each machine check the archive and its settings, and the user confirm what closes and the loss of outdated data.
    async fn check(&mut self, status: Option<&Result<ClusterStatus, Error>>) -> Result<(), Error> {
        let is_running =
            |step: &&PlanStep<'_>| step.machine.is_server && step.facts.is_member() && step.facts.running.is_some();
        let mut problems = Vec::new();
        match status {
            Some(Ok(status)) => {
                let foreign =
                    self.steps.iter().filter(is_running).filter(|step| status.server(&step.facts.name).is_none());
                problems.extend(
                    foreign.map(|step| format!("{}: it is a server of another cluster", step.machine.address())),
                );
                problems.extend(self.api.namesakes(self.steps).await.err().map(|error| error.to_string()));
            }
            // Stopped servers may bring the quorum back.
            Some(Err(error)) if self.with(MachineAction::Start, true).next().is_none() => {
                problems.push(error.to_string())
            }
            _ => {}
        }
        let steps = self.steps;
        let changing = || steps.iter().filter(|step| step.action != MachineAction::Nothing);
        let checked = join_all(changing().map(|step| self.fleet.in_time(step.machine, self.check_one(step)))).await;
        for (step, outcome) in changing().zip(checked) {
            let lines = outcome.map_err(|error| problems.push(error.to_string())).unwrap_or_default();
            for line in lines.lines() {
                self.closed.entry(printable(line)).or_default().push(step.machine.address());
            }
        }
        if problems.is_empty() {
            problems.extend(self.confirm_closed().await);
        }
        if problems.is_empty() {
            problems.extend(self.confirm_rejoins().await);
        }
        if !problems.is_empty() {
            join_all(changing().map(|step| step.machine.login.call("unstage", &[]))).await;
        }
        Error::unless_empty(problems)
    }

    /// Shows what the upgrade closes. Returns the problem if the user stops it.
    async fn confirm_closed(&self) -> Option<String> {
        for (line, addresses) in &self.closed {
            (self.fleet.say)(&format!("{}  {line}", addresses.join(", ")));
        }

        let closes = self.closed.keys().any(|line| line.starts_with("warning: "));
        let is_stopped = closes && !self.fleet.is_confirmed(self.fleet.allows, "Go on with the upgrade?").await;
        is_stopped.then(|| "the upgrade closes something that is in use; confirm that, or give --yes".to_owned())
    }

    /// Returns the problem if the user does not agree.
    async fn confirm_rejoins(&self) -> Option<String> {
        let servers = |is_outdated: bool| {
            let with_data = self.steps.iter().filter(|step| step.facts.store.is_some());
            let chosen = with_data.filter(|step| (step.action == MachineAction::Rejoin) == is_outdated);
            chosen.map(|step| step.machine.address()).collect::<Vec<_>>().join(", ")
        };
        let outdated = Some(servers(true)).filter(|outdated| !outdated.is_empty())?;
        let question = format!(
            "The cluster goes on with the data of {}, and loses changes that only {outdated} had. Set their data aside and let \
             them join anew?",
            servers(false)
        );
        let is_confirmed = self.fleet.is_confirmed(self.fleet.confirm, &question).await;
        (!is_confirmed).then(|| format!("{outdated} must join anew; confirm that, or give --yes"))
    }

    /// Returns the lines on what the machine's upgrade closes.
    async fn check_one(
        &self,
        PlanStep { machine, facts, release, installs, .. }: &PlanStep<'_>,
    ) -> Result<String, Error> {
        match installs {
            true => machine.login.stage(&release.archive).await?,
            // An interrupted run may have left another archive.
            false => machine.login.call("unstage", &[]).await.map(drop)?,
        }
        let is_new_node =
            facts.role.is_empty() && machine.runs_node() && machine.setting("container-runtime-endpoint").is_none();
        let (settings, files) = carried::for_trial(&machine.settings, &machine.files);
        let arguments = [machine.role(), &config_text(&settings), if is_new_node { "yes" } else { "" }, &files];
        machine.login.call("check", &arguments).await
    }

    async fn change_all(&self, is_reachable: bool) -> Result<(), Error> {
        if is_reachable
            && self.steps.iter().any(|step| matches!(step.action, MachineAction::Start | MachineAction::Restart))
        {
            let server = self.api.server().await?;
            let ServiceSettings { kubeconfig, data_dir, .. } = ServiceSettings::of(server, self.fleet.program).await?;
            let name = self.fleet.in_time(server, server.login.call("snapshot", &[&kubeconfig, &data_dir])).await?;
            self.fleet.tell(server, format!("saved the snapshot {}", name.trim()));
        }
        // systemd starts them again and again, and together they could revive the old cluster.
        for PlanStep { machine, .. } in self.with(MachineAction::Rejoin, true) {
            self.fleet.in_time(machine, machine.login.call("stop", &[])).await?;
        }
        // These serve nobody, and may need each other for a quorum.
        all(self
            .with(MachineAction::Found, true)
            .chain(self.with(MachineAction::Start, true))
            .map(|step| self.change(step)))
        .await?;
        self.restart_servers().await?;
        for step in self.with(MachineAction::Rejoin, true).chain(self.with(MachineAction::Join, true)) {
            self.change(step).await?;
        }
        let failing = self.failing_agents().await;
        for step in
            self.with(MachineAction::Start, false).chain(failing).chain(self.with(MachineAction::Restart, false))
        {
            self.change(step).await?;
        }
        self.free_names().await?;
        all(self.with(MachineAction::Join, false).map(|step| self.change(step))).await?;
        let status = self.fleet.until(async || self.api.status().await).await?;
        for PlanStep { machine, facts, .. } in self.steps.iter().filter(|step| step.machine.runs_node()) {
            if self.fleet.until(async || self.api.mark(&facts.name, machine, true).await).await? {
                self.fleet.tell(machine, "set its labels and taints");
            }
        }
        for name in self.fleet.strangers(&self.api, &status, self.steps).await? {
            if !self.remove(&name, "is not in the file").await? {
                (self.fleet.say)(&format!(
                    "{name} is not in the file, but stays in the cluster; confirm its removal, or give --yes"
                ));
            }
        }
        Ok(())
    }

    /// The agents that need no change, but do not work.
    async fn failing_agents(&self) -> Vec<&'a PlanStep<'a>> {
        let is_failing = async |step: &PlanStep<'_>| match step.health {
            MachineHealth::Working => false,
            MachineHealth::Failing(_) => self.check_working(step).await.is_err(),
            MachineHealth::Unchecked => {
                self.fleet.within(RECONNECT_LIMIT, async || self.check_working(step).await).await.is_err()
            }
        };
        let checks = stream::iter(self.with(MachineAction::Nothing, false))
            .map(async |step| is_failing(step).await.then_some(step));
        checks.buffered(CHECKS_AT_ONCE).filter_map(std::future::ready).collect().await
    }

    /// Waits until the cluster sees all its machines working, and names the others.
    async fn check_ready(&self) -> Result<(), Error> {
        let ready = self.fleet.until(async || {
            let status = self.api.status().await?;
            let check = async |step: &PlanStep<'_>| {
                let error = self.api.check_machine(step, &status).await.err()?;
                Some(step.machine.login.error(error).to_string())
            };
            let checks = stream::iter(self.steps).map(check).buffered(CHECKS_AT_ONCE);
            Error::unless_ready(checks.filter_map(std::future::ready).collect().await).map(|()| status)
        });
        let status = ready.await?;
        let mut failing = Vec::new();
        for name in self.fleet.strangers(&self.api, &status, self.steps).await? {
            let is_ready = match status.server(&name) {
                Some(server) if !server.ready || !self.api.has_node(&name).await? => server.ready,
                _ => self.api.check_node(&name).await.is_ok(),
            };
            failing.extend(
                (!is_ready).then(|| format!("{name}, which is not in the file, does not work; repair or remove it")),
            );
        }
        Error::unless_ready(failing)?;
        self.fleet.until(async || self.api.check_faults().await).await
    }

    /// One at a time: an interrupted one first, and the leader last.
    async fn restart_servers(&self) -> Result<(), Error> {
        let mut left: Vec<&PlanStep<'_>> = self.with(MachineAction::Restart, true).collect();
        while !left.is_empty() {
            let next = self.fleet.until(async || {
                let status = self.api.status().await?;
                let order = |at: &usize| {
                    let server = status.server(&left[*at].facts.name);
                    (left[*at].facts.pending.is_none(), server.map(|server| (server.ready, server.role == "leader")))
                };
                let at = (0..left.len()).min_by_key(order).unwrap_or(0);
                status.objection(&left[at].facts.name).map_or(Ok(at), |why| Err(left[at].machine.login.error(why)))
            });
            let next = next.await?;
            self.change(left.remove(next)).await?;
        }
        Ok(())
    }

    /// Installs or restarts one machine, and waits until it works.
    async fn change(&self, step: &PlanStep<'_>) -> Result<(), Error> {
        let PlanStep { machine, facts, action, installs, .. } = step;
        let begun = std::time::Instant::now();
        let login = &machine.login;
        let joins = matches!(action, MachineAction::Join | MachineAction::Rejoin);
        let mut first = Map::new();
        if joins || self.may_be_locked_out(step).await? {
            first = self.fleet.until(async || self.join_settings(step).await).await?;
        }
        if *action == MachineAction::Rejoin {
            let aside = self.fleet.in_time(machine, login.call("set_aside", &[&facts.data_dir])).await?;
            if !aside.trim().is_empty() {
                self.fleet.tell(machine, format!("moved its data aside; {}", aside.trim()));
            }
        }
        let doing = if first.is_empty() || joins { "restarting" } else { "restarting with a new token" };
        self.fleet.tell(machine, if facts.role.is_empty() { "installing" } else { doing });
        if *action == MachineAction::Found {
            first.insert("cluster-init".to_owned(), json!(true));
        }
        // No pod must arrive before the taints do.
        if (joins || *action == MachineAction::Found) && !machine.taints.is_empty() {
            first.insert("node-taint".to_owned(), machine.taints.iter().map(|(text, _)| json!(text)).collect());
        }
        let mark = if joins { JOINING } else { CHANGING };
        let arguments = [
            machine.role(),
            mark,
            &machine.settings_text(),
            &config_text(&first),
            if *installs { "yes" } else { "" },
            &carried::lines(step.changed_files()),
        ];
        let unready = |error| match error {
            Error::Machine { address, why } if address == login.address => {
                login.error(format!("{} did not become ready: {why}", facts.name))
            }
            error => login.error(format!("{} did not become ready: {error}", facts.name)),
        };
        let warnings = self.fleet.in_time(machine, login.call("change", &arguments)).await.map_err(unready)?;
        for warning in warnings.lines().filter(|warning| !self.closed.contains_key(*warning)) {
            self.fleet.tell(machine, printable(warning));
        }
        self.fleet.until(async || self.check_working(step).await).await.map_err(unready)?;
        self.fleet.in_time(machine, login.call("finish", &[])).await?;
        self.fleet.tell(machine, format!("ready after {:.1} s", begun.elapsed().as_secs_f32()));
        Ok(())
    }

    async fn check_working(&self, step: &PlanStep<'_>) -> Result<(), Error> {
        self.api.check_machine(step, &self.api.status().await?).await
    }

    /// An agent that does not work may lack a valid certificate; one that has it ignores a token. An agent without a Node may
    /// belong to another cluster, and a token of this one would keep it from starting.
    async fn may_be_locked_out(&self, step: &PlanStep<'_>) -> Result<bool, Error> {
        if step.machine.is_server || step.health == MachineHealth::Working {
            return Ok(false);
        }
        self.fleet.until(async || self.api.status().await.and(self.api.has_node(&step.facts.name).await)).await
    }

    /// An agent gets a token that expires, and that lets in no server.
    async fn join_settings(&self, step: &PlanStep<'_>) -> Result<Map<String, Value>, Error> {
        let status = self.api.status().await?;
        let is_door = |other: &&PlanStep<'_>| {
            let is_ready = status.server(&other.facts.name).is_some_and(|server| server.ready);
            other.machine.serves_api() && is_ready && other.facts.name != step.facts.name
        };
        let door = self.steps.iter().find(is_door).ok_or(Error::NoServer)?.machine;
        let places = ServiceSettings::of(door, self.fleet.program).await?;
        let function = if step.machine.is_server { "server_token" } else { "agent_token" };
        let token = door.login.call(function, &[&places.kubeconfig, &places.data_dir]).await?;
        let url = format!("https://{}", api_address(door, &places, &status)?);
        // The machine's own settings may have `cluster-init` and `token-file`, which do not go with `server` and `token`.
        let token = match step.facts.places.token_file.is_empty() {
            true => ("token", json!(token.trim())),
            false => ("token-file", json!(step.machine.login.call("put_token", &[token.trim()]).await?)),
        };
        let settings = [("server", json!(url)), token, ("cluster-init", Value::Null)];
        Ok(settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    }

    /// Returns false if the user does not agree.
    async fn remove(&self, name: &str, why: &str) -> Result<bool, Error> {
        (self.fleet.say)(&format!("{name} {why}."));
        self.fleet.until(async || self.api.status().await).await?;
        self.fleet.remover.remove(self.api.client().await?, name).await
    }

    /// The cluster refuses an agent with the name of another node.
    async fn free_names(&self) -> Result<(), Error> {
        self.fleet.until(async || self.api.status().await).await?;
        for PlanStep { machine, facts, .. } in self.api.namesakes(self.steps).await? {
            let name = &facts.name;
            if !self.remove(name, &format!("does not work, and {} wants its name", machine.address())).await? {
                return Err(machine.login.error(format!("confirm the removal of the old node {name}, or give --yes")));
            }

            // The cluster deletes the old key a moment after its Node.
            let key = format!("/api/v1/namespaces/kube-system/secrets/{name}.node-identity.coracle");
            self.api.send("DELETE", &key, &json!({}), &[404]).await.map(drop)?;
        }
        Ok(())
    }
}
