//! Collects every problem of a cluster in one list, for `coracle status`, bug reports and the metric `coracle_problem`.
//!
//! It reads the API and writes nothing. It must not know flags or the terminal. Start reading at [`check`], then [`verdicts`].

mod charts;
mod clocks;
mod managers;
mod next_pods;
mod nodes;
mod outage;
mod recoveries;
mod request;
mod shared_faults;
mod standpoint;
mod verdict;
mod volumes;

use admin_api::paths::{BACKUP_CHECK_PATH, PROBLEMS_PATH, SERVERS_PATH, SETTINGS_PATH, STORE_PATH};
use admin_api::problem::{Problem, WRONG_CLOCK, area};
use admin_api::servers::ServerList;
use admin_api::status::{BackupStatus, ClusterStatus, UNNAMED};
use backup_coverage::Coverage;
use backup_coverage::record::AwaitedWorkloads;
use client::{Client, raw};
use cluster_settings::SettingsReport;
use futures::future::BoxFuture;
use volume_plan::{ClusterFacts, survey};

use crate::managers::OperatingSystems;
pub use crate::nodes::{NodeCount, open_port_remedy};
pub use crate::outage::{OtherServers, ServerOutage};
pub use crate::recoveries::unfinished_recovery;
use crate::request::{CheckError, get, in_time};
pub use crate::verdict::{Verdict, verdicts};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckDepth {
    /// Reads the bucket and the nodes' disks now, and lets each node try the start of a pod.
    Fresh,
    /// Takes the servers' latest look at them, because a bucket may charge for each request.
    Routine,
}

#[derive(Default)]
pub struct ClusterHealth {
    /// It has the problems of all areas.
    pub status: ClusterStatus,
    /// `None` if they could not be listed.
    pub nodes: Option<NodeCount>,
    /// The checks that are off, each with its machines and its cause.
    pub checks_off: Vec<String>,
    pub volumes: ClusterFacts,
    pub settings: SettingsReport,
    /// Only in a fresh check of a cluster with backups. Its gaps are no problems, because many are there on purpose.
    pub coverage: Option<Coverage>,
    /// The workloads that still have not run since a recovery. The caller may store this shorter list.
    pub still_awaited: AwaitedWorkloads,
    systems: OperatingSystems,
}

/// Fails only if the server does not describe itself. Any other check that cannot run is a problem in the list.
pub fn check(client: &Client, depth: CheckDepth) -> BoxFuture<'_, kube::Result<ClusterHealth>> {
    Box::pin(async move {
        // This comes first: a ready server has every acknowledged write, and the others are then compared with it.
        let is_ready = raw::get(client, "/readyz").await.is_ok();
        let (servers, store, of_servers) =
            tokio::join!(get(client, SERVERS_PATH), get(client, STORE_PATH), in_time(get(client, PROBLEMS_PATH)));
        let backups = if depth == CheckDepth::Fresh { check_backups(client).await } else { None };
        let servers: ServerList = servers?;
        let mut status = ClusterStatus::new(&servers, &store?, is_ready).with_backups(backups);
        for problem in status.problems.iter_mut().filter(|problem| problem.subject == UNNAMED) {
            problem.subject.clone_from(&servers.node_name);
            problem.remedy = problem.remedy.replace(UNNAMED, &servers.node_name);
        }

        let mut health = ClusterHealth { status, ..ClusterHealth::default() };
        health.add(area::SERVERS, "the servers' ports, clocks and certificates", of_servers);
        if is_ready {
            health.check_objects(client, &servers, depth).await;
        } else {
            // Without a quorum, the lists would only wait.
            health.add(area::NODES, "nodes, volumes and charts", Err(CheckError::NotReady));
            health.add_settings(in_time(get(client, SETTINGS_PATH)).await);
        }

        standpoint::correct(&mut health.status.problems, &servers);
        managers::fit_remedies(&mut health.status.problems, &servers, &health.systems);
        Ok(health)
    })
}

impl ClusterHealth {
    fn add(&mut self, area: &str, what: &str, found: Result<Vec<Problem>, CheckError>) {
        self.status.problems.extend(found.unwrap_or_else(|why| vec![why.problem(area, what)]));
    }

    async fn check_objects(&mut self, client: &Client, servers: &ServerList, depth: CheckDepth) {
        // A single server may have no name in the store.
        let others = servers.members.iter().filter(|member| member.id != servers.answered_by);
        let names = Vec::from_iter(others.map(|member| &*member.name).chain([&*servers.node_name]));
        let servers_agree = self.status.problems.iter().all(|problem| problem.reason != WRONG_CLOCK);
        let volumes = async {
            match depth {
                CheckDepth::Fresh => survey::read(client).await,
                CheckDepth::Routine => survey::read_records(client).await,
            }
        };
        let (nodes, volumes, settings, charts) = tokio::join!(
            in_time(nodes::check(client, &names, servers_agree, depth)),
            volumes,
            in_time(get::<SettingsReport>(client, SETTINGS_PATH)),
            in_time(charts::check(client)),
        );

        let of_nodes = nodes.map(|found| {
            self.nodes = Some(found.count);
            self.checks_off = found.checks_off;
            self.systems = found.systems;
            found.problems
        });
        self.add(area::NODES, "the nodes", of_nodes);

        let (facts, problems) = volumes::judge(volumes);
        self.volumes = facts;
        self.status.problems.extend(problems);

        self.add_settings(settings);
        self.add(area::CHARTS, "the HelmCharts", charts);
        self.check_recoveries(client, depth).await;
    }

    async fn check_recoveries(&mut self, client: &Client, depth: CheckDepth) {
        let has_backups = self.status.backups.is_some() || self.settings.value_of("volume-backups") == Some("true");
        let (unfinished, workloads) = tokio::join!(
            in_time(recoveries::unfinished_in_namespaces(client)),
            in_time(recoveries::check_workloads(client, has_backups && depth == CheckDepth::Fresh)),
        );
        self.add(area::BACKUPS, "unfinished recoveries", unfinished);

        let found = match workloads {
            Ok(found) => found,
            Err(error) => return self.add(area::BACKUPS, "the backups of the workloads", Err(error)),
        };
        self.status.problems.extend(found.problems);
        // Until a recovery has ended, pods may only seem to run.
        if self.status.problems.iter().all(|problem| problem.reason != recoveries::UNFINISHED) {
            self.still_awaited = found.still_awaited;
        }

        let Some(mut objects) = found.objects else { return };
        if let Some(BackupStatus::Checked(check)) = &self.status.backups
            && self.settings.value_of("log-archive") != Some("true")
        {
            objects.saved_until = check.restores_to.as_ref().and_then(|time| time.parse().ok());
        }
        self.coverage = Some(Coverage::of(&objects));
    }

    fn add_settings(&mut self, settings: Result<SettingsReport, CheckError>) {
        let of_settings = settings.map(|report| self.settings = report).map(|()| settings_problems(&self.settings));
        self.add(area::SETTINGS, "the settings", of_settings);
    }
}

fn settings_problems(report: &SettingsReport) -> Vec<Problem> {
    let remedy = &report.remedy();
    let problem = |message| Problem::new(area::SETTINGS, "SettingsUnusable", "", message, remedy).failing_status();
    let difference =
        |(message, remedy): (String, String)| Problem::new(area::SETTINGS, "SettingsDiffer", "", message, &remedy);
    report.problems().into_iter().map(problem).chain(report.findings().into_iter().map(difference)).collect()
}

/// `None` if the server has no bucket, or the user is no administrator. The leader's last check then stands.
async fn check_backups(client: &Client) -> Option<BackupStatus> {
    match get::<Option<_>>(client, BACKUP_CHECK_PATH).await {
        Err(kube::Error::Api(status)) if status.code == 403 => None,
        Err(error) => Some(BackupStatus::Unknown {
            problems: vec![format!("the backups cannot be checked: {}", raw::root_cause(&error))],
        }),
        Ok(check) => check.map(BackupStatus::Checked),
    }
}
