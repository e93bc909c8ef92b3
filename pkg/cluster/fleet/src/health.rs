//! The cluster's view of the machines. A service that runs proves nothing: the cluster may refuse it, or not reach it.

use admin_api::paths::SERVERS_PATH;
use admin_api::servers::ServerList;
use admin_api::status::ClusterStatus;
use futures::{StreamExt as _, stream};

use crate::Error;
use crate::api::ClusterApi;
use crate::plan::{MachineAction, MachineHealth, PlanStep};

/// How many nodes are checked at once.
pub(crate) const CHECKS_AT_ONCE: usize = 8;

impl ClusterApi<'_> {
    /// Fails unless the machine works as a server and as a node, as far as it is one.
    pub async fn check_machine(
        &self,
        PlanStep { machine, facts, .. }: &PlanStep<'_>,
        status: &ClusterStatus,
    ) -> Result<(), Error> {
        let own = status.server(&facts.name);
        if machine.is_server && !own.is_some_and(|own| own.ready) {
            let state = own.map_or("is no member", |own| &own.state);
            return Err(Error::Unready(format!("the server {} {state}", facts.name)));
        }
        if machine.runs_node() { self.check_node(&facts.name).await } else { Ok(()) }
    }

    /// Adds the cluster's view to the steps.
    pub async fn review(&self, steps: &mut [PlanStep<'_>], status: &ClusterStatus) -> Result<(), Error> {
        let members = self.member_ids().await?;
        for step in steps.iter_mut().filter(|step| step.is(MachineAction::Start, true) && !members.is_empty()) {
            if step.store_ids().is_some_and(|ids| !members.contains(&ids.member)) {
                step.action = MachineAction::Rejoin;
            }
        }
        let running =
            steps.iter_mut().filter(|step| matches!(step.action, MachineAction::Nothing | MachineAction::Restart));
        let check = async |step: &mut PlanStep<'_>| {
            let checked = self.check_machine(step, status).await;
            step.health =
                checked.map_or_else(|error| MachineHealth::Failing(error.to_string()), |()| MachineHealth::Working);
        };
        stream::iter(running).for_each_concurrent(CHECKS_AT_ONCE, check).await;
        Ok(())
    }

    /// The new agents whose names belong to earlier machines. Fails if such a machine works: both would run its pods.
    pub async fn namesakes<'s, 'm>(&self, steps: &'s [PlanStep<'m>]) -> Result<Vec<&'s PlanStep<'m>>, Error> {
        let mut found = Vec::new();
        for step in steps.iter().filter(|step| step.is(MachineAction::Join, false) && !step.facts.has_joined) {
            let name = &step.facts.name;
            if !self.has_node(name).await? {
                continue;
            }
            if self.check_node(name).await.is_ok() {
                return Err(step.machine.login.error(format!(
                    "a working node has its name; set node-name, or run `coracle machine remove {name}` and switch that machine off"
                )));
            }
            found.push(step);
        }
        Ok(found)
    }

    /// The IDs of the servers that are members.
    async fn member_ids(&self) -> Result<Vec<u64>, Error> {
        let servers: Option<ServerList> = apimachinery::json::from_value(&self.get(SERVERS_PATH).await?)
            .map_err(|error| Error::Api(error.to_string()))?;
        Ok(servers.unwrap_or_default().members.iter().map(|member| member.id).collect())
    }
}
