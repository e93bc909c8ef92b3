//! `coracle server --cluster-reset`: makes this server the only one of its cluster.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use admin_api::paths::SERVERS_PATH;
use admin_api::servers::ServerList;
use anyhow::{Context as _, bail, ensure};
use apimachinery::meta::ObjectExt as _;
use backup::restore::{self, PeerMember, RESET_FLAG, StoreState};
use client::raw;
use component_base::clock::{Clock as _, SystemClock};
use component_base::durable;
use config::ServerOptions;
use config::joining::AdminOptions;
use futures::future::LocalBoxFuture;
use membership::ServerDirectory;
use membership::reset::describe_aside;
use succession::takeover::{self, DroppedServer};
use volume_api::volume::LocalVolume;

use crate::local_service::LocalService;
use crate::output::printable;
use crate::question::{ask, is_at_terminal};
use crate::restore::{RestoreStepPrinter, restore_snapshot};
use crate::{admin, local_server, set_aside};

const ANSWER_LIMIT: Duration = Duration::from_secs(15);
const CONSEQUENCES: &str = "The other servers must be off: their Nodes and pods are deleted, and their volumes start from standby copies if they have any.";

pub fn run(options: &ServerOptions) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(reset_or_restore(options))
}

async fn reset_or_restore(options: &ServerOptions) -> anyhow::Result<()> {
    options.network.check()?;
    let data_dir = &options.common.data_dir;
    let flag = data_dir.join("server").join(RESET_FLAG);
    if flag.exists() {
        bail!(
            "the cluster has been reset: start the server without --cluster-reset; to reset it again, remove {} first",
            flag.display()
        );
    }
    if let Some(file) = &options.reset.cluster_reset_restore_path {
        set_aside::review_older(data_dir, "server", true)?;
        restore_snapshot(file, data_dir)?;
        durable::write_private(&flag, b"")?;
        return Ok(());
    }

    if File::open(data_dir.join("server/db/LOCK")).is_ok_and(|lock| lock.try_lock().is_err()) {
        reset_running(data_dir).await?;
        println!("This server has taken over. Other servers stop when they come back, and say why. On each,");
    } else {
        reset_stopped(data_dir, true)?;
        println!("Now start it without --cluster-reset. Other servers stop when they come back, and say why. On each,");
    }
    println!("run `coracle machine rejoin --server https://THIS_SERVER:6443`, or start the server once with --resync.");
    Ok(())
}

/// Stops the server only after the checks and the question, and starts it again whatever the outcome.
async fn reset_running(data_dir: &Path) -> anyhow::Result<()> {
    let service = LocalService::only(Some(data_dir))?;
    ensure!(service.can_start(), "another process uses {}; stop the server first", data_dir.display());
    service.check_can_stop()?;
    let access = AdminOptions { config: None, kubeconfig: service.setting("write-kubeconfig").into() };

    let others =
        others_of_running(&access).await.context("this server runs, but does not name the others; stop it first")?;
    ensure!(!others.is_empty(), "this server runs, and is the only one already; to reset it anyway, stop it first");
    restore::refuse_others(&others)?;
    eprintln!("{CONSEQUENCES}");
    ensure!(!is_at_terminal() || ask("Restart this server as the only one?"), "nothing was changed");
    set_aside::review_older(data_dir, "db", true)?;

    service.stop().await?;
    if let Err(error) = reset_stopped(data_dir, false) {
        // Without a quorum, the start may never end.
        eprintln!("The reset has failed: {error:#}");
        return service.start_until(false, async || Ok(())).await.and(Err(error));
    }
    let is_ready = async || Ok(raw::get(&admin::connect(&access).await?, "/readyz").await?);
    service.start_until(false, is_ready).await.map(drop)
}

async fn others_of_running(access: &AdminOptions) -> anyhow::Result<Vec<PeerMember>> {
    let client = local_server::connect(access).await?;
    let text = tokio::time::timeout(ANSWER_LIMIT, raw::get(&client, SERVERS_PATH)).await??;
    let ServerList { members, answered_by, .. } = apimachinery::json::from_str(&text)?;
    let others = members.into_iter().filter(|member| member.id != answered_by);
    Ok(others.map(|member| PeerMember { name: member.name, address: member.address }).collect())
}

fn reset_stopped(data_dir: &Path, may_ask: bool) -> anyhow::Result<()> {
    let dropped = review(data_dir, may_ask)?;
    let was_joining = ServerDirectory::of(data_dir).is_joining();
    println!("Making this server the only one of its cluster, with its current data.");
    let mut steps = RestoreStepPrinter::begin();
    // Otherwise the next start would repeat an interrupted join and delete the data.
    ServerDirectory::of(data_dir).complete_join()?;
    let reset = restore::reset(data_dir, SystemClock.wall().as_secs(), &mut |what| steps.done(&what))?;
    takeover::request(data_dir, dropped)?;
    succession::restored::forget(data_dir)?;
    steps.done(&format!("put it into place{}", describe_aside(reset.aside.as_ref())));
    steps.end();
    match reset.others.join(", ").as_str() {
        "" => println!("It was the only server: nothing is lost."),
        others => println!("Changes that only the other servers ({others}) had received are lost."),
    }
    if reset.learner || was_joining {
        println!(
            "This server was new and had not caught up: much more may be lost. Another server, or a snapshot, may have it."
        );
    }
    Ok(())
}

/// Names the servers that the reset drops, and the volumes that only they hold. At a terminal, it asks.
fn review(data_dir: &Path, may_ask: bool) -> anyhow::Result<Vec<DroppedServer>> {
    backup::mounted::resume(data_dir)?;
    if restore::cluster_in(data_dir)?.is_none() {
        return Ok(Vec::new());
    }
    let store = membership::read_store(&data_dir.join("server/db"))?;
    restore::refuse_others(&store.others)?;

    let objects = export::objects_of(&store.state, pki::SecretKeys::default(), "persistentvolumes");
    let local = |object| LocalVolume::of(apimachinery::json::from_value(object).ok()?).ok();
    let volumes: Vec<LocalVolume> = objects.iter().filter_map(local).collect();
    for other in &store.others {
        eprintln!("The server {} leaves the cluster, with the changes that this one has not received.", other.name);
        for volume in volumes.iter().filter(|volume| volume.node == other.name && volume.record.standby.last.is_none())
        {
            eprintln!(
                "  Only it holds the volume of {} in {}, until it joins again.",
                volume.claim,
                printable(&volume.path)
            );
        }
    }

    if may_ask {
        if !store.others.is_empty() {
            eprintln!("{CONSEQUENCES}");
            ensure!(!is_at_terminal() || ask("Reset the cluster?"), "nothing was changed");
        }
        set_aside::review_older(data_dir, "db", true)?;
    }
    Ok(store.others.iter().map(|other| dropped_server(&other.name, &store.state)).collect())
}

fn dropped_server(name: &str, state: &StoreState) -> DroppedServer {
    let lease = state.get(format!("/registry/coordination.k8s.io/leases/kube-node-lease/{name}").as_bytes());
    let lease = lease.and_then(|record| apimachinery::tree::parse(record.body()).ok());
    DroppedServer { name: name.to_owned(), last_seen: lease.and_then(|it| it.str_at("spec/renewTime").parse().ok()) }
}
