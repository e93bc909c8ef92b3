//! Makes the cluster as the file describes it.

use futures::future::join_all;
use serde_json::{Map, Value, json};

use crate::api::Api;
use crate::facts::{CHANGING, JOINING};
use crate::file::config_text;
use crate::plan::{Action, Step};
use crate::{Error, Fleet};

impl Fleet<'_> {
    /// Changes nothing unless all machines pass their checks, and stops at the first machine that fails afterwards.
    pub async fn apply(&self) -> Result<(), Error> {
        let _locks = self.lock().await?;
        let steps = self.steps().await?;
        steps.iter().for_each(|step| self.tell(step.machine, step));
        let run = Run { fleet: self, api: self.api(&steps), steps: &steps };
        let is_reachable = run.check().await?;
        let outcome = run.change_all(is_reachable).await;
        outcome.map_err(|error| Error::Stopped(Box::new(error)))
    }
}

struct Run<'a> {
    fleet: &'a Fleet<'a>,
    api: Api<'a>,
    steps: &'a [Step<'a>],
}

/// Waits for all, so that no machine is left in the middle of a step, and returns the first error.
async fn all(work: impl Iterator<Item = impl Future<Output = Result<(), Error>>>) -> Result<(), Error> {
    join_all(work).await.into_iter().collect()
}

impl<'a> Run<'a> {
    fn with(&self, action: Action, is_server: bool) -> impl Iterator<Item = &'a Step<'a>> + use<'a> {
        self.steps.iter().filter(move |step| step.is(action, is_server))
    }

    /// Lets each machine check the archive and its settings. Returns whether the cluster answers.
    async fn check(&self) -> Result<bool, Error> {
        let is_running =
            |step: &&Step<'_>| step.machine.is_server && step.facts.is_member() && step.facts.running.is_some();
        let status = if self.steps.iter().any(|step| is_running(&step)) { Some(self.api.status().await) } else { None };
        let mut problems = Vec::new();
        match &status {
            Some(Ok(status)) => {
                let foreign =
                    self.steps.iter().filter(is_running).filter(|step| status.server(&step.facts.name).is_none());
                problems.extend(
                    foreign.map(|step| format!("{}: it is a server of another cluster", step.machine.address())),
                );
            }
            // Stopped servers may bring the majority back.
            Some(Err(error)) if self.with(Action::Start, true).next().is_none() => problems.push(error.to_string()),
            _ => {}
        }
        let changing = || self.steps.iter().filter(|step| step.action != Action::Nothing);
        let checked = join_all(changing().map(|step| self.fleet.in_time(step.machine, self.check_one(step)))).await;
        problems.extend(checked.into_iter().filter_map(Result::err).map(|error| error.to_string()));
        if !problems.is_empty() {
            join_all(changing().map(|step| step.machine.login.call("unstage", &[]))).await;
        }
        Error::unless_empty(problems).map(|()| matches!(status, Some(Ok(_))))
    }

    async fn check_one(&self, Step { machine, facts, installs, .. }: &Step<'_>) -> Result<(), Error> {
        match installs {
            true => machine.login.stage(&self.fleet.file.archive).await?,
            // An interrupted run may have left another archive.
            false => machine.login.call("unstage", &[]).await.map(drop)?,
        }
        let is_new_node =
            facts.role.is_empty() && machine.runs_node() && machine.setting("container-runtime-endpoint").is_none();
        let arguments = [machine.role(), &machine.settings_text(), if is_new_node { "yes" } else { "" }];
        machine.login.call("check", &arguments).await.map(drop)
    }

    async fn change_all(&self, is_reachable: bool) -> Result<(), Error> {
        if is_reachable && self.steps.iter().any(|step| matches!(step.action, Action::Start | Action::Restart)) {
            let server = self.api.server().await?;
            let name = self.fleet.in_time(server, server.login.call("snapshot", &[])).await?;
            self.fleet.tell(server, format!("saved the snapshot {}", name.trim()));
        }
        // These serve nobody, and may need each other for a majority.
        all(self.with(Action::Found, true).chain(self.with(Action::Start, true)).map(|step| self.change(step))).await?;
        self.restart_servers().await?;
        for step in self.with(Action::Join, true) {
            self.change(step).await?;
        }
        for step in self.with(Action::Start, false).chain(self.with(Action::Restart, false)) {
            self.change(step).await?;
        }
        all(self.with(Action::Join, false).map(|step| self.change(step))).await?;
        let status = self.fleet.until(async || self.api.status().await).await?;
        for Step { machine, facts, .. } in self.steps.iter().filter(|step| step.machine.runs_node()) {
            if self.fleet.until(async || self.api.mark(&facts.name, machine, true).await).await? {
                self.fleet.tell(machine, "set its labels and taints");
            }
        }
        for name in self.fleet.strangers(&self.api, &status, self.steps).await? {
            self.remove(&name, status.server(&name).is_some()).await?;
        }
        Ok(())
    }

    /// One at a time: an interrupted one first, and the leader last.
    async fn restart_servers(&self) -> Result<(), Error> {
        let mut left: Vec<&Step<'_>> = self.with(Action::Restart, true).collect();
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
    async fn change(&self, step: &Step<'_>) -> Result<(), Error> {
        let Step { machine, facts, action, installs } = step;
        let (begun, login) = (std::time::Instant::now(), &machine.login);
        self.fleet.tell(machine, if facts.role.is_empty() { "installing" } else { "restarting" });
        let mut first = if *action == Action::Join {
            self.fleet.until(async || self.join_settings(step).await).await?
        } else {
            Map::new()
        };
        // No pod must arrive before the taints do.
        if matches!(action, Action::Found | Action::Join) && !machine.taints.is_empty() {
            first.insert("node-taint".to_owned(), machine.taints.iter().map(|(text, _)| json!(text)).collect());
        }
        let mark = if *action == Action::Join { JOINING } else { CHANGING };
        let arguments =
            [machine.role(), mark, &machine.settings_text(), &config_text(&first), if *installs { "yes" } else { "" }];
        self.fleet.in_time(machine, login.call("change", &arguments)).await?;
        let returned = self.fleet.until(async || self.check_returned(step).await).await;
        returned.map_err(|error| login.error(format!("it did not become ready: {error}")))?;
        self.fleet.in_time(machine, login.call("finish", &[])).await?;
        self.fleet.tell(machine, format!("ready after {:.1} s", begun.elapsed().as_secs_f32()));
        Ok(())
    }

    async fn check_returned(&self, Step { machine, facts, .. }: &Step<'_>) -> Result<(), Error> {
        let status = self.api.status().await?;
        let own = status.server(&facts.name);
        if machine.is_server && !own.is_some_and(|own| own.ready) {
            return Err(Error::Api(format!("{} {}", facts.name, own.map_or("is no member", |own| &own.state))));
        }
        if machine.runs_node() { self.api.check_node(&facts.name).await } else { Ok(()) }
    }

    /// An agent gets a token that expires, and that lets in no server.
    async fn join_settings(&self, step: &Step<'_>) -> Result<Map<String, Value>, Error> {
        let status = self.api.status().await?;
        let is_door = |other: &&Step<'_>| {
            let is_ready = status.server(&other.facts.name).is_some_and(|server| server.ready);
            other.machine.serves_api() && is_ready && other.facts.name != step.facts.name
        };
        let door = self.steps.iter().find(is_door).ok_or(Error::NoServer)?;
        let token = match step.machine.is_server {
            true => door.machine.login.call("server_token", &[]).await?,
            false => {
                door.machine
                    .login
                    .call("admin", &["token", "create", "--ttl=1h", "--description=coracle cluster apply"])
                    .await?
            }
        };
        let url = format!("https://{}", self.fleet.api_address(door.machine, &door.facts, &status).await?);
        Ok([("server".to_owned(), json!(url)), ("token".to_owned(), json!(token.trim()))].into_iter().collect())
    }

    async fn remove(&self, name: &str, is_server: bool) -> Result<(), Error> {
        let Fleet { say, confirm, program, .. } = self.fleet;
        if !confirm(&format!("{name} is not in the file. Evict its pods and remove it from the cluster?")) {
            say(&format!("{name} is not in the file, but stays in the cluster; confirm its removal, or give --yes"));
            return Ok(());
        }
        self.fleet.until(async || self.api.drain(name).await).await?;
        if is_server {
            // The cluster refuses if it would lose its majority.
            self.api
                .send("DELETE", &format!("{}/{name}", program.servers_path), &Value::Null, &[404])
                .await
                .map(drop)?;
        }
        self.api.delete_node(name).await?;
        say(&format!("{name} is removed from the cluster; run coracle-uninstall on it"));
        Ok(())
    }
}
