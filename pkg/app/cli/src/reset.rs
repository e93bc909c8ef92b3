//! `coracle server --cluster-reset`: makes this server the only one of its cluster. It changes only the members, and leaves
//! the PVCs of the other servers to the plan of `coracle recover`.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use admin_api::paths::SERVERS_PATH;
use admin_api::servers::ServerList;
use anyhow::{Context as _, bail, ensure};
use backup::restore::{self, PeerMember, RESET_FLAG};
use clap::Parser as _;
use client::{Client, raw};
use component_base::clock::{Clock as _, SystemClock};
use component_base::durable;
use config::joining::AdminOptions;
use config::recover::RecoverOptions;
use config::{Cli, Command, ServerOptions, config_file};
use futures::future::LocalBoxFuture;
use membership::ServerDirectory;
use membership::reset::describe_aside;
use succession::takeover::{self, DroppedServer};

use crate::local_service::{LocalService, until};
use crate::question::{ask, is_at_terminal};
use crate::recover::{self, PVCS_WAIT};
use crate::{admin, local_server};

const ANSWER_LIMIT: Duration = Duration::from_secs(15);
/// The time for the restarted server to delete the Nodes and the pods of the servers that are off.
const TAKEOVER_LIMIT: Duration = Duration::from_secs(180);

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
        let mut restore = recover_options(options.common.config.as_deref(), data_dir, None)?;
        restore.source.file = Some(file.clone());
        restore.secrets_encryption_key_file.clone_from(&options.encryption.secrets_encryption_key_file);
        recover::restore_stopped(restore).await?;
        return Ok(durable::write_private(&flag, b"")?);
    }
    if restore::check_stopped(data_dir).is_err() {
        return reset_running(options).await;
    }

    let dropped = review_stopped(data_dir)?;
    reset_stopped(data_dir, &dropped)?;
    print_next_steps(options, "Now start it without --cluster-reset.");
    if !dropped.is_empty() {
        println!("The PVCs of the servers that are off {PVCS_WAIT} after the start.");
    }
    Ok(())
}

/// The options that `coracle recover` would have on this server, with the bucket of its settings.
fn recover_options(
    config: Option<&Path>,
    data_dir: &Path,
    kubeconfig: Option<&Path>,
) -> anyhow::Result<RecoverOptions> {
    let mut words = Vec::from(["coracle", "recover", "--machine-is-off"].map(OsString::from));
    for (flag, path) in [("--config=", config), ("--data-dir=", Some(data_dir)), ("--kubeconfig=", kubeconfig)] {
        words.extend(path.map(|path| OsString::from_iter([flag.as_ref(), path.as_os_str()])));
    }
    match Cli::try_parse_from(config_file::expand(words)?.arguments)?.command {
        Command::Recover(options) => Ok(options),
        _ => unreachable!("the words name the command `recover`"),
    }
}

fn print_next_steps(options: &ServerOptions, first: &str) {
    println!("{first} Other servers stop when they come back, and say why. On each,");
    println!("run `coracle machine rejoin --server https://THIS_SERVER:6443`.");
    if options.member.non_voting {
        println!(
            "This server votes now. If there is just one other, first give it `server: URL` and `non-voting: true`."
        );
    }
}

/// Stops the server only after the checks and the question, and starts it again whatever the outcome.
async fn reset_running(options: &ServerOptions) -> anyhow::Result<()> {
    let data_dir = &options.common.data_dir;
    let service = LocalService::only(Some(data_dir))?;
    ensure!(service.can_start(), "another process uses {}; stop the server first", data_dir.display());
    service.check_can_stop()?;
    let access = AdminOptions { config: None, kubeconfig: service.setting("write-kubeconfig").into() };

    let unnamed = "this server runs, but does not name the others; stop it first";
    let client = local_server::connect(&access).await.context(unnamed)?;
    let others = others_of_running(&client).await.context(unnamed)?;
    ensure!(!others.is_empty(), "this server runs, and is the only one already; to reset it anyway, stop it first");
    let dropped = review(&others, "Restart this server as the only one?")?;

    service.stop().await?;
    if let Err(error) = reset_stopped(data_dir, &dropped) {
        // Without a quorum, the start may never end.
        eprintln!("The reset has failed: {error:#}");
        return service.start_until(false, async || Ok(())).await.and(Err(error));
    }
    let is_ready = async || Ok(raw::get(&admin::connect(&access).await?, "/readyz").await?);
    service.start_until(false, is_ready).await?;
    print_next_steps(options, "This server has taken over.");
    let advice = "the cluster is reset; `coracle recover --machine-is-off` goes on with the PVCs of the other servers";
    recover_claims(&service, &access, dropped).await.context(advice)
}

async fn recover_claims(
    service: &LocalService,
    access: &AdminOptions,
    dropped: Vec<DroppedServer>,
) -> anyhow::Result<()> {
    if dropped.is_empty() {
        return Ok(());
    }
    let data_dir = service.data_dir();
    let has_taken_over = async || {
        ensure!(!takeover::is_pending(&data_dir), "their Nodes are not deleted yet; see the server's log");
        Ok(())
    };
    until(TAKEOVER_LIMIT, has_taken_over).await?;

    let config = service.setting("config");
    let config = Some(Path::new(&config)).filter(|file| file.exists());
    let options = recover_options(config, &data_dir, Some(&access.kubeconfig))?;
    recover::recover_lost_servers(options, &Vec::from_iter(dropped.into_iter().map(|server| server.name))).await
}

async fn others_of_running(client: &Client) -> anyhow::Result<Vec<PeerMember>> {
    let text = tokio::time::timeout(ANSWER_LIMIT, raw::get(client, SERVERS_PATH)).await??;
    let ServerList { members, answered_by, .. } = apimachinery::json::from_str(&text)?;
    let others = members.into_iter().filter(|member| member.id != answered_by);
    Ok(others.map(|member| PeerMember { name: member.name, address: member.address }).collect())
}

/// Prints what the reset does to the other servers, and asks at a terminal. Returns those whose machines are off.
fn review(others: &[PeerMember], question: &str) -> anyhow::Result<Vec<DroppedServer>> {
    let switched_on = restore::refuse_others(others)?;
    let mut dropped = Vec::new();
    for other @ PeerMember { name, address } in others {
        eprintln!("The server {name} leaves the cluster, with the changes that this one has not received.");
        if switched_on.contains(&other) {
            eprintln!(
                "  Its machine is on, so its pods may still run. Its Node, pods and PVCs stay until it joins again."
            );
            eprintln!(
                "  To go on without it, run `coracle-killall` there, and then `coracle recover --machine-is-off` here."
            );
        } else {
            eprintln!("  It does not answer, and must be off: its Node and its pods are deleted.");
            dropped.push(DroppedServer { name: name.clone(), address: address.clone() });
        }
    }
    ensure!(!is_at_terminal() || ask(question), "nothing was changed");
    Ok(dropped)
}

fn review_stopped(data_dir: &Path) -> anyhow::Result<Vec<DroppedServer>> {
    backup::mounted::resume(data_dir)?;
    if restore::cluster_in(data_dir)?.is_none() {
        return Ok(Vec::new());
    }

    let (store, damage) = restore::read_for_reset(data_dir)?;
    if let Some(damage) = &damage {
        eprintln!("warning: the store is damaged: {damage}.");
        eprintln!("The reset keeps the rest. A backup or another server may have more.");
    }
    if store.others.is_empty() && damage.is_none() {
        Ok(Vec::new())
    } else {
        review(&store.others, "Reset the cluster?")
    }
}

fn reset_stopped(data_dir: &Path, dropped: &[DroppedServer]) -> anyhow::Result<()> {
    let was_joining = ServerDirectory::of(data_dir).is_joining();
    println!("Making this server the only one of its cluster, with its current data.");
    // Otherwise the next start would repeat an interrupted join and delete the data.
    ServerDirectory::of(data_dir).complete_join()?;
    let reset = restore::reset(data_dir, SystemClock.wall().as_secs(), &mut |what| println!("  {what}"))?;
    takeover::request(data_dir, dropped.to_vec())?;
    succession::restored::forget(data_dir)?;
    println!("  put it into place{}", describe_aside(reset.aside.as_ref()));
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
