//! `coracle machine rejoin`: checks that the cluster would take this machine, sets its old data aside, and restarts it.
//!
//! It refuses before it stops anything.

use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::paths::SERVERS_PATH;
use admin_api::servers::ServerList;
use anyhow::{Context as _, bail, ensure};
use client::raw;
use component_base::clock::{Clock as _, SystemClock};
use config::joining::TokenOptions;
use config::machine::RejoinOptions;
use join::ClusterClient;
use join::protocol::ClusterTimeline;
use join::redirection::{self, JoinRedirection};
use membership::{StartError, Verdict, departure};
use timeline::{Relation, Timeline};

use super::local_data;
use crate::local_service::{LocalService, until};
use crate::question::{ask, is_at_terminal};

/// The time for the other servers to elect a leader.
const ELECTION_LIMIT: Duration = Duration::from_secs(15);
/// How long this machine's server may take to list the servers.
const LOCAL_LIMIT: Duration = Duration::from_secs(10);
/// A member gives its name to a new one after five seconds of silence.
const SILENCE: Duration = Duration::from_secs(7);
const WRONG_MACHINE: &str = "Run this command on the machine that has to join. If that is this one, first run `coracle server remove` on another server";

struct Rejoin {
    service: LocalService,
    data_dir: PathBuf,
    url: String,
    token: String,
    cluster: ClusterClient,
    timeline: ClusterTimeline,
    is_confirmed: bool,
}

pub async fn run(options: &RejoinOptions) -> anyhow::Result<()> {
    let rejoin = Rejoin::check(options).await.context("nothing was changed")?;
    match rejoin.service.role() {
        "server" => rejoin.prepare_server().await?,
        _ => rejoin.prepare_agent().await?,
    }

    let Rejoin { service, data_dir, url, .. } = &rejoin;
    if !service.can_start() {
        println!("Now start the {} as usual. It then joins {url}.", service.role());
        return Ok(());
    }
    let has_joined = async || {
        ensure!(!JoinRedirection::is_pending(data_dir)?, "it has not joined; see its log");
        Ok(())
    };
    service.start_until(false, has_joined).await.context("the next start tries the join again")?;
    println!("This {} has joined {url}.", service.role());
    Ok(())
}

/// A server's own file follows `coracle token rotate`, so it comes before the service's settings.
fn known_token(service: &LocalService) -> anyhow::Result<Option<String>> {
    let files = [service.data_dir().join("server/token"), service.setting("token-file").into()];
    let token_file = files.into_iter().find(|file| file.exists());
    let token = TokenOptions { token: Some(service.setting("token")), token_file }.read()?;
    Ok(token.filter(|token| !token.is_empty()))
}

/// The servers as this machine's one knows them, if it runs.
async fn own_list(data_dir: &Path) -> Option<ServerList> {
    let client = server::local_access::client(data_dir).await.ok()?;
    tokio::time::timeout(LOCAL_LIMIT, raw::get_object(&client, SERVERS_PATH)).await.ok()?.ok()?
}

/// The kernel of a server that has just ended keeps the virtual IP for some seconds, and refuses connections to it.
async fn find_cluster(url: &str, token: &str, is_token_given: bool, is_vip: bool) -> anyhow::Result<ClusterClient> {
    let find = async || match ClusterClient::find(url, token, None).await {
        Err(error @ join::Error::Server { .. }) => Err(error.into()),
        answer => Ok(answer),
    };
    match until(if is_vip { ELECTION_LIMIT } else { Duration::ZERO }, find).await? {
        Err(join::Error::Token(join::TokenProblem::NotThisServer { .. })) if !is_token_given => {
            bail!("this machine's token is not for the cluster at {url}; give that cluster's token as --token")
        }
        found => Ok(found?),
    }
}

impl Rejoin {
    async fn check(options: &RejoinOptions) -> anyhow::Result<Self> {
        let service = LocalService::only(options.data_dir.as_deref())?;
        let data_dir = service.data_dir();
        std::fs::read_dir(&data_dir)
            .with_context(|| format!("{}; run this as root on a machine that has run", data_dir.display()))?;
        migrations::check(&data_dir)?;
        ensure!(!backup::rehearsal::is_marked(&data_dir), "this machine is a rehearsal, which joins no cluster");
        let problems = &service.settings.problems;
        ensure!(problems.is_empty(), "the service would not start: {}", problems.join("; "));
        service.check_can_stop()?;

        let configured = service.settings.values.get("server").and_then(|value| value.texts.first().cloned());
        let earlier = JoinRedirection::find(&data_dir, configured.as_deref())?;
        let (earlier_url, earlier_token) = earlier.map(|earlier| (earlier.server, earlier.token)).unzip();
        let vip = service.setting("vip").parse().ok().zip(service.setting("https-listen-port").parse().ok());
        let at_vip = vip.map(|(vip, port)| format!("https://{}", std::net::SocketAddr::new(vip, port)));
        let url = options
            .server
            .clone()
            .or(earlier_url)
            .or(configured)
            .or_else(|| at_vip.clone())
            .context("give a working server as --server")?;
        let given = options.token.read()?;
        let is_token_given = given.is_some();
        let token = match given.or(earlier_token.flatten()) {
            Some(token) => token,
            None => known_token(&service)?.ok_or(join::Error::TokenNeeded)?,
        };

        let cluster = find_cluster(&url, &token, is_token_given, at_vip.as_ref() == Some(&url)).await?;
        let timeline = cluster.cluster_info().await?.timeline;
        if service.role() == "server" {
            cluster.check_server_token().await?;
        }
        Ok(Self { service, data_dir, url, token, cluster, timeline, is_confirmed: options.yes })
    }

    async fn prepare_server(&self) -> anyhow::Result<()> {
        let directory = membership::ServerDirectory::of(&self.data_dir);
        // A damaged store is a reason to join again.
        let own = membership::store_owner(&self.data_dir.join("server/db")).ok().flatten();
        let is_member = own.as_ref().is_none_or(|own| self.timeline.members.contains(&own.member));
        let has_data = directory.has_files() && !directory.is_joining();

        let timelines = own.and_then(|own| own.timeline()).zip(self.timeline.timeline());
        if let Some((own, destination)) = timelines.as_ref().filter(|_| has_data) {
            self.check_departure(own, destination)?;
        }
        self.check_is_spare(is_member).await.context("nothing was changed")?;
        if has_data {
            match timelines.map(|(own, destination)| own.compare(&destination)) {
                None | Some(Relation::Same) => {}
                Some(Relation::Behind) => {
                    println!(
                        "The cluster was restored or reset. Changes that it lacks stay in this server's old data."
                    );
                }
                Some(_) => self.print_other_cluster()?,
            }
            self.confirm(&format!("Set this server's store and keys aside, and join {}?", self.url))?;
        }

        self.service.stop().await?;
        // Another server may have failed since the check.
        if is_member && let Err(error) = self.check_is_ready(is_member).await {
            if self.service.can_start() {
                self.service.start_until(false, async || Ok(())).await.with_context(|| format!("{error:#}"))?;
            }
            return Err(error);
        }

        succession::restored::forget(&self.data_dir)?;
        // Without data and without this request, a start would begin a new cluster.
        JoinRedirection::request(&self.data_dir, &self.url, &self.token)?;
        if has_data {
            let aside = membership::reset::set_aside(&self.data_dir)?;
            println!("The server has stopped; {aside}.");
        }
        if has_data && is_member {
            tokio::time::sleep(SILENCE).await;
        }
        Ok(())
    }

    /// `--yes` does not answer this, because a script or a person in a hurry does not know who has the address.
    fn check_departure(&self, own: &Timeline, destination: &Timeline) -> anyhow::Result<()> {
        let is_named = pki::JoinToken::parse(&self.token)?.ca_hash.is_some();
        let Err(error) = departure::check(own, destination, is_named) else { return Ok(()) };

        let finding = format!("{}: {error}", self.url);
        if !self.is_confirmed && is_at_terminal() {
            eprintln!("{finding}.");
            ensure!(ask("Join that cluster anyway?"), "nothing was changed");
            return Ok(());
        }
        bail!(
            "nothing was changed: {finding}. To join it anyway, run the command at a terminal without --yes, or first stop \
             the service and move {} away",
            self.data_dir.join("server").display()
        )
    }

    /// Fails unless the cluster can take a server while this one is stopped.
    async fn check_is_spare(&self, is_member: bool) -> anyhow::Result<()> {
        let (port, vip) =
            (self.service.setting("https-listen-port").parse()?, self.service.setting("vip").parse().ok());
        ensure!(
            !server::own_cluster::is_own_url(&self.url, port, vip),
            "{} is this server; give another as --server",
            self.url
        );
        if is_member && let Some(list) = own_list(&self.data_dir).await {
            ensure!(
                list.works_without_own(),
                "the other servers have no quorum without this one, so start any that is off. {WRONG_MACHINE}"
            );
        }
        self.check_is_ready(is_member).await
    }

    async fn check_is_ready(&self, is_member: bool) -> anyhow::Result<()> {
        let client = self.cluster.with_token()?;
        let is_ready = async || Ok(tokio::time::timeout(ELECTION_LIMIT, raw::get(&client, "/readyz")).await??);
        if until(ELECTION_LIMIT, is_ready).await.is_ok() {
            return Ok(());
        }

        let advice = match membership::recorded_verdict(&self.data_dir) {
            Ok(Some(StartError::Outdated(Verdict::WentBack { newer_server }))) => {
                format!("First run `coracle server --cluster-reset` on {newer_server}")
            }
            _ if is_member => WRONG_MACHINE.to_owned(),
            _ => "`coracle status` on one of that cluster's servers says what it needs".to_owned(),
        };
        bail!("{} is not ready without this server, so the data stays. {advice}", self.url)
    }

    async fn prepare_agent(&self) -> anyhow::Result<()> {
        let name = self.service.setting("node-name");
        let is_new = redirection::needs_new_identity(&self.data_dir, &name, &self.token, &self.timeline)?;
        if is_new {
            self.print_other_cluster()?;
            self.confirm(&format!("Set this agent's keys aside, and join {} as a new node?", self.url))?;
        }

        self.service.stop().await?;
        JoinRedirection::request(&self.data_dir, &self.url, &self.token)?;
        redirection::forget_servers(&self.data_dir)?;
        if is_new {
            let aside = redirection::set_identity_aside(&self.data_dir, SystemClock.wall().as_secs())?;
            println!("The agent has stopped; its old keys are in {}.", aside.display());
        }
        Ok(())
    }

    fn print_other_cluster(&self) -> anyhow::Result<()> {
        println!("That cluster does not continue this machine's data. Pods that it does not know will stop.");
        let volumes = local_data::volumes(&self.data_dir)?;
        if !volumes.is_empty() {
            println!("These stay on the disk:");
            local_data::print_items(&volumes);
        }
        Ok(())
    }

    fn confirm(&self, question: &str) -> anyhow::Result<()> {
        ensure!(self.is_confirmed || ask(question), "nothing was changed: confirm the join, or give --yes");
        Ok(())
    }
}
