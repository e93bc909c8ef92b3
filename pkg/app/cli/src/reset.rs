//! `coracle server --cluster-reset`: makes this server the only one of its cluster.

mod review;

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use admin_api::paths::SERVERS_PATH;
use admin_api::servers::ServerList;
use anyhow::{Context as _, bail, ensure};
use backup::keeper::snapshot_directory;
use backup::restore::{self, PeerMember, RESET_FLAG};
use client::{Client, raw};
use component_base::clock::{Clock as _, SystemClock};
use component_base::durable;
use config::ServerOptions;
use config::joining::AdminOptions;
use futures::future::{LocalBoxFuture, try_join_all};
use membership::ServerDirectory;
use membership::reset::describe_aside;
use serde::de::DeserializeOwned;
use serde_json::Value;
use succession::takeover::forecast::StoredObjects;
use succession::takeover::{self, DroppedServer};
use volume_api::volume::LocalVolume;

use self::review::review;
use crate::local_service::LocalService;
use crate::question::{ask, is_at_terminal};
use crate::restore::{RestoreStepPrinter, restore_snapshot};
use crate::{admin, local_server};

const ANSWER_LIMIT: Duration = Duration::from_secs(15);
/// The resources of [`StoredObjects`], in the order of [`stored_objects`].
const RESOURCES: [&str; 4] = ["nodes", "persistentvolumes", "persistentvolumeclaims", "pods"];

pub fn run(options: &ServerOptions) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(reset_or_restore(options))
}

async fn reset_or_restore(options: &ServerOptions) -> anyhow::Result<()> {
    options.network.check()?;
    let data_dir = &options.common.data_dir;
    migrations::check(data_dir)?;
    let flag = data_dir.join("server").join(RESET_FLAG);
    if flag.exists() {
        bail!(
            "the cluster has been reset: start the server without --cluster-reset; to reset it again, remove {} first",
            flag.display()
        );
    }
    if let Some(file) = &options.reset.cluster_reset_restore_path {
        restore_snapshot(file, data_dir)?;
        durable::write_private(&flag, b"")?;
        return Ok(());
    }

    if File::open(data_dir.join("server/db/LOCK")).is_ok_and(|lock| lock.try_lock().is_err()) {
        reset_running(data_dir).await?;
        println!("This server has taken over. Other servers stop when they come back, and say why. On each,");
    } else {
        let snapshots = snapshot_directory(data_dir, options.snapshots.snapshot_dir.as_deref());
        reset_stopped(data_dir, review_stopped(data_dir, &snapshots)?)?;
        println!("Now start it without --cluster-reset. Other servers stop when they come back, and say why. On each,");
    }
    println!("run `coracle machine rejoin --server https://THIS_SERVER:6443`, or start the server once with --resync.");
    if options.member.non_voting {
        println!(
            "This server votes now. If there is just one other, first give it `server: URL` and `non-voting: true`."
        );
    }
    Ok(())
}

/// Stops the server only after the checks and the question, and starts it again whatever the outcome.
async fn reset_running(data_dir: &Path) -> anyhow::Result<()> {
    let service = LocalService::only(Some(data_dir))?;
    ensure!(service.can_start(), "another process uses {}; stop the server first", data_dir.display());
    service.check_can_stop()?;
    let access = AdminOptions { config: None, kubeconfig: service.setting("write-kubeconfig").into() };
    let snapshots = service.settings.values.get("snapshot-dir").and_then(|value| value.texts.first());
    let snapshots = snapshot_directory(data_dir, snapshots.map(Path::new));

    let unnamed = "this server runs, but does not name the others; stop it first";
    let client = local_server::connect(&access).await.context(unnamed)?;
    let others = others_of_running(&client).await.context(unnamed)?;
    ensure!(!others.is_empty(), "this server runs, and is the only one already; to reset it anyway, stop it first");
    let dropped = review_running(&client, &others, data_dir, &snapshots).await?;

    service.stop().await?;
    let dropped = dropped.map_or_else(|| review_stopped(data_dir, &snapshots), Ok);
    if let Err(error) = dropped.and_then(|dropped| reset_stopped(data_dir, dropped)) {
        // Without a quorum, the start may never end.
        eprintln!("The reset has failed: {error:#}");
        return service.start_until(false, async || Ok(())).await.and(Err(error));
    }
    let is_ready = async || Ok(raw::get(&admin::connect(&access).await?, "/readyz").await?);
    service.start_until(false, is_ready).await.map(drop)
}

async fn others_of_running(client: &Client) -> anyhow::Result<Vec<PeerMember>> {
    let text = tokio::time::timeout(ANSWER_LIMIT, raw::get(client, SERVERS_PATH)).await??;
    let ServerList { members, answered_by, .. } = apimachinery::json::from_str(&text)?;
    let others = members.into_iter().filter(|member| member.id != answered_by);
    Ok(others.map(|member| PeerMember { name: member.name, address: member.address }).collect())
}

/// `None` if the server serves no objects, as after a start without a quorum. The review must then follow the stop.
async fn review_running(
    client: &Client,
    others: &[PeerMember],
    data_dir: &Path,
    snapshots: &Path,
) -> anyhow::Result<Option<Vec<DroppedServer>>> {
    let lists = try_join_all(RESOURCES.map(|resource| last_known(client, resource)));
    let Ok(Ok(lists)) = tokio::time::timeout(ANSWER_LIMIT, lists).await else {
        restore::refuse_others(others)?;
        ensure!(!is_at_terminal() || ask("Stop this server, and show the plan of the reset?"), "nothing was changed");
        return Ok(None);
    };

    let dropped = review(others, stored_objects(&lists)?, snapshots, "Restart this server as the only one?")?;
    Ok(Some(dropped))
}

/// A list with a `resourceVersion` needs no quorum, once the server has had one.
async fn last_known(client: &Client, resource: &str) -> anyhow::Result<Vec<Value>> {
    let text = raw::get(client, &format!("/api/v1/{resource}?resourceVersion=0")).await?;
    let list: Value = apimachinery::json::from_str(&text)?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

fn stored_objects(lists: &[Vec<Value>]) -> anyhow::Result<StoredObjects> {
    let [nodes, volumes, claims, pods] = lists else { bail!("a list of objects is missing") };
    let volumes = parsed(volumes).into_iter().flat_map(LocalVolume::of).collect();
    Ok(StoredObjects { nodes: parsed(nodes), volumes, claims: parsed(claims), pods: parsed(pods) })
}

/// An object that cannot be read must not prevent the reset. Nothing is promoted for it.
fn parsed<T: DeserializeOwned>(objects: &[Value]) -> Vec<T> {
    objects.iter().filter_map(|object| apimachinery::json::from_value(object).ok()).collect()
}

fn review_stopped(data_dir: &Path, snapshots: &Path) -> anyhow::Result<Vec<DroppedServer>> {
    backup::mounted::resume(data_dir)?;
    if restore::cluster_in(data_dir)?.is_none() {
        return Ok(Vec::new());
    }

    let (store, damage) = restore::read_for_reset(data_dir)?;
    if let Some(damage) = &damage {
        eprintln!(
            "warning: the store is damaged: {damage}. The reset keeps the rest. A backup or another server may have more."
        );
    }
    let mut dropped = Vec::new();
    if !store.others.is_empty() || damage.is_some() {
        let lists = RESOURCES.map(|resource| export::objects_of(&store.state, pki::SecretKeys::default(), resource));
        dropped = review(&store.others, stored_objects(&lists)?, snapshots, "Reset the cluster?")?;
    }
    Ok(dropped)
}

fn reset_stopped(data_dir: &Path, dropped: Vec<DroppedServer>) -> anyhow::Result<()> {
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
        "" if reset.is_salvaged => println!("The changes at the end of its log are lost."),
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
