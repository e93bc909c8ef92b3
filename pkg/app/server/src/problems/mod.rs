//! The problems that only the servers can find. Each server looks when it is asked, so nothing runs in between.

mod api_services;
mod backup_disk;
mod findings;
mod ingress_certificates;
mod ingresses;
pub mod metrics;
mod recoveries;
mod virtual_address;
mod votes;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use component_base::lasting::{self, LastingProblem};
use futures::future::join_all;
use jiff::Timestamp;
use reachability::ConnectivityRank;
use rotation::Rotations;
use storage::{Answerer, Member, Storage};
use tokio::net::TcpStream;

use self::findings::{AskedServer, ServerFindings};
use self::virtual_address::FailedPorts;
use crate::backup_address::BucketLocator;
use crate::context::ServerContext;
use crate::lossy_links::LossyLinks;
use crate::peer_topic::{self, PeerTopic};

const FINDINGS: PeerTopic = PeerTopic(b"findings:");
/// The question has addresses, and the answer those that accept no connection.
const CLOSED_PORTS: PeerTopic = PeerTopic(b"closed-ports:");
/// The question has ports of the virtual IP, and the answer those that fail.
const VIRTUAL_IP: PeerTopic = PeerTopic(b"virtual-ip:");
/// The time for another device to answer two questions about a virtual IP.
const RIVALS_WAIT: Duration = Duration::from_millis(300);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The kernel repeats a lost SYN after a second.
const CONNECT_LIMIT: Duration = Duration::from_millis(1500);

#[derive(Clone)]
pub struct ServerProblems {
    pub context: Arc<ServerContext>,
    pub storage: Storage,
    pub rotations: Rotations,
    pub links: LossyLinks,
    pub auditor: Option<Arc<audit::Auditor>>,
}

impl ServerProblems {
    /// `others` gets the messages of other parts.
    pub fn answerer(&self, others: Answerer) -> Answerer {
        let this = self.clone();
        let others = CLOSED_PORTS.answerer(others, |addresses| Box::pin(closed_among(addresses)));
        let context = self.context.clone();
        let others =
            VIRTUAL_IP.answerer(others, move |ports| Box::pin(virtual_address::try_ports(context.clone(), ports)));
        FINDINGS.answerer(others, move |(): ()| Box::pin(this.clone().examine()))
    }

    async fn examine(self) -> ServerFindings {
        let mut findings = self.own_findings();
        let (of_components, of_audit, of_disk, ()) = tokio::join!(
            self.lasting_problems(),
            self.audit_problem(),
            backup_disk::problems(&self.context),
            ingresses::add_own(&self.context, self.storage.is_alone(), &mut findings)
        );
        findings.problems.extend(of_audit.into_iter().chain(of_disk).chain(of_components));
        findings.has_virtual_ip = virtual_address::is_here(&self.context).await;
        findings
    }

    async fn lasting_problems(&self) -> Vec<Problem> {
        lasting::ask();
        if self.context.current_options().virtual_addresses.is_used() {
            tokio::time::sleep(RIVALS_WAIT).await;
        }

        let name = &self.context.node_name;
        let describe = |LastingProblem { kind, cause }| match kind.is_of_cluster {
            true => Problem::new(area::SERVERS, kind.reason, "", cause, kind.remedy),
            false => Problem::new(
                area::SERVERS,
                kind.reason,
                name,
                format!("server {name}: {cause}"),
                &kind.remedy.replace("UNIT", "coracle"),
            ),
        };
        lasting::current().into_iter().map(describe).collect()
    }

    async fn audit_problem(&self) -> Option<Problem> {
        if !self.auditor.as_ref()?.refuses_requests().await {
            return None;
        }

        let name = &self.context.node_name;
        let file = self.context.options.audit.audit_log_path.as_ref()?.display();
        let message = format!("server {name}: it refuses requests, because it cannot write the audit log {file}");
        let remedy = "Free space on that disk, or repair it. To go on with gaps in the log, run \
            `coracle settings set audit-log-mode=blocking` as root on a server.";
        Some(Problem::new(area::SERVERS, "AuditLogFailing", name, message, remedy))
    }

    fn own_findings(&self) -> ServerFindings {
        let name = &self.context.node_name;
        let mut problems = Vec::new();
        // A node reports this as a condition.
        if self.context.options.disable_agent && self.links.judgement().borrow().standing == ConnectivityRank::Lossy {
            let message = format!("server {name}: its links to the other servers lose packets");
            problems.push(Problem::new(
                area::NETWORK,
                failover::node_faults::LINK_LOSES_PACKETS,
                name,
                message,
                "Check its cable and its network. `ip -s link` there counts the errors.",
            ));
        }
        problems.extend(crate::rivals::problems(&self.context));
        let has_leader = self.storage.hears_leader();
        problems.extend(self.storage.outdated_servers().iter().map(|it| crate::outdated::problem(it, has_leader)));
        problems.extend(recoveries::unfinished(name, &self.context.options.common.data_dir, self.storage.cluster_id()));
        if self.context.options.member.non_voting {
            problems.extend(votes::unwanted(name, self.storage.node_id(), &self.storage.voter_ids()));
        }
        for file in self.context.failed_manifests.borrow().iter() {
            let message = format!("server {name}: it cannot apply the manifest {file}");
            let remedy = "Correct the file. `coracle kubectl get events -n kube-system` shows the error.";
            problems.push(Problem::new(area::CHARTS, "ManifestFailed", name, message, remedy));
        }

        let options = &self.context.options;
        let api = SocketAddr::new(*self.context.advertised.borrow(), options.api.https_listen_port);
        ServerFindings {
            time: Timestamp::now().as_second(),
            api: (!options.disable_apiserver).then_some(api),
            certificate_requests: (**self.context.certificate_requests.borrow()).clone(),
            certificate_faults: self.context.certificate_faults.borrow().clone(),
            keys: self.rotations.own_report(),
            problems,
            ..ServerFindings::default()
        }
    }

    /// The response of `GET /v1-coracle/problems`. There is no `admin` until the server has started.
    pub async fn of_all(&self, admin: Option<&client::Client>) -> Vec<Problem> {
        let members = peer_topic::members_by_majority(&self.storage, &self.context.node_name).await;
        let mut servers = join_all(members.iter().map(|member| self.ask(member))).await;

        let trials = members.iter().zip(&servers).map(async |(member, server)| {
            let others = servers.iter().filter(|other| other.name != server.name);
            let ports: Vec<_> = others.flat_map(AskedServer::ports).map(|(address, _)| address).collect();
            if server.findings.is_err() || ports.is_empty() {
                return Ok(Vec::new());
            }
            CLOSED_PORTS.ask(&self.storage, member, &ports, ANSWER_LIMIT).await
        });
        let (closed, at_virtual_ip) = tokio::join!(join_all(trials), self.try_virtual_ip(&members, &servers));
        for (server, failed) in servers.iter_mut().zip(at_virtual_ip) {
            server.at_virtual_ip = failed;
        }
        for (server, closed) in servers.iter_mut().zip(closed) {
            match closed {
                Ok(closed) => server.cannot_reach = closed,
                Err(why) => server.findings = Err(why),
            }
        }

        let mut problems = findings::judge(&servers, &self.context.node_name);
        problems.extend(crate::store_report::almost_full(&self.storage));
        problems.extend(backup_disk::abandoned(&self.context.current_options(), servers.iter().map(|it| &*it.name)));
        if let Some(address) = self.context.current_options().virtual_addresses.vip {
            let api_port = self.context.options.api.https_listen_port;
            problems.extend(virtual_address::judge(address, api_port, &servers, &problems));
        }
        // The status of a server that is not ready says itself that no objects were checked.
        if let Some(admin) = admin
            && self.audit_problem().await.is_none()
        {
            let has_gateway = servers.iter().any(|it| !it.findings.as_ref().is_ok_and(|own| own.lacks_gateway));
            problems.extend(ingresses::unserved(admin, has_gateway).await);
            problems.extend(api_services::unavailable(admin).await);
            if let Some(locator) = BucketLocator::new(&self.context, admin) {
                problems.extend(locator.problem().await);
            }

            let answers = servers.iter().filter_map(|it| it.findings.as_ref().ok());
            if let Some(own) = answers.clone().find(|own| !own.certificate_faults.is_empty()) {
                problems.extend(ingress_certificates::of_served(admin, &own.certificate_faults).await);
            }
            if let Some(own) = answers.clone().find(|own| !own.closed_routes.is_empty()) {
                problems.extend(own.closed_routes.iter().map(ingresses::closed_route));
            }
            let requests = answers.map(|own| &own.certificate_requests).find(|requests| !requests.is_empty());
            if let Some(requests) = requests {
                let options = self.context.current_options();
                problems.extend(ingress_certificates::missing(admin, &options.acme.acme_directory, requests).await);
            }
        }
        problems
    }

    /// Each server's result, in the order of `members`. One that does not answer has none.
    async fn try_virtual_ip(&self, members: &[Member], servers: &[AskedServer]) -> Vec<Option<FailedPorts>> {
        if self.context.current_options().virtual_addresses.vip.is_none() {
            return Vec::new();
        }

        let ports = virtual_address::ports(servers, self.context.options.api.https_listen_port);
        let trials = members.iter().zip(servers).map(async |(member, server)| {
            server.findings.as_ref().ok()?;
            VIRTUAL_IP.ask(&self.storage, member, &ports, ANSWER_LIMIT).await.ok()?
        });
        join_all(trials).await
    }

    async fn ask(&self, member: &Member) -> AskedServer {
        AskedServer {
            name: member.name.clone(),
            peer_address: member.address.parse().ok(),
            usual_api_port: self.context.options.api.https_listen_port,
            is_known_absent: !member.reachable(),
            findings: FINDINGS.ask(&self.storage, member, &(), ANSWER_LIMIT).await,
            cannot_reach: Vec::new(),
            at_virtual_ip: None,
        }
    }
}

async fn closed_among(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let trials = addresses.iter().map(|address| tokio::time::timeout(CONNECT_LIMIT, TcpStream::connect(*address)));
    let outcomes = join_all(trials).await;
    let closed = addresses.into_iter().zip(outcomes).filter(|(_, outcome)| !matches!(outcome, Ok(Ok(_))));
    closed.map(|(address, _)| address).collect()
}
