//! Fills a server that has 256 MiB with copies of one kind of the corpus after the other, under a quota that counts them.
//!
//! The server must refuse before the kernel kills it, start again, and replace a deleted pod while it is full.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::hosts::Host;
use e2e::http::Target;
use e2e::kubectl::eventually;
use futures::future::try_join_all;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::changes::objects::{quota, workload};
use crate::corpus::{Installer, Kind};
use crate::homelab::meter::peak_of;
use crate::load::until;
use crate::report::Report;

const MEMORY_BYTES: u64 = 256 << 20;
const CLIENTS: usize = 4;
const FULL: &str = "database space exceeded";
const PATIENCE: Duration = Duration::from_mins(5);
/// The controllers have filled their caches by then.
const SETTLING: Duration = Duration::from_secs(8);
const PODS: &str = "/api/v1/namespaces/default/pods?labelSelector=app%3Dsurvivor";

#[derive(clap::Args)]
pub struct Options {
    /// Directory with objects.jsonl.zst, whose lines have the form {"project": NAME, "object": OBJECT}
    corpus: PathBuf,
    /// Take only these kinds, such as Deployment
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    only: Vec<String>,
    /// Take only the kinds of which the corpus has so many objects
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    least: usize,
    /// File for the rows, as JSON
    #[arg(long, default_value = "build/bench-fill.json")]
    pub output: PathBuf,
}

pub async fn all(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    e2e::hosts::prepare()?;
    let is_chosen = |kind: &Kind| {
        kind.objects.len() >= options.least && (options.only.is_empty() || options.only.contains(&kind.name))
    };
    let mut failed = Vec::new();
    for kind in Kind::read_all(&options.corpus)?.into_iter().filter(is_chosen) {
        if let Err(error) = try_kind(&kind, report).await {
            eprintln!("    {}: {error:#}", kind.name);
            failed.push(kind.name);
        }
    }
    ensure!(failed.is_empty(), "the server has failed with {}", failed.join(", "));
    Ok(())
}

async fn try_kind(kind: &Kind, report: &mut Report) -> anyhow::Result<()> {
    let mut host = Host::start("small", 1)?;
    host.limit_memory(MEMORY_BYTES)?;
    host.launch("server --disable-agent")?;
    let target = until_ready(&host)?;
    let mut installer = Installer::new(&target, "default".to_owned()).await?;
    for object in kind.definition.iter().chain([&workload("Deployment", "survivor", Some(1), 0)]) {
        installer.insist_on(object).await?;
    }
    let Some(resource) = installer.await_resource(&kind.objects).await else {
        eprintln!("    {}: the server does not have this kind", kind.name);
        return Ok(());
    };
    installer.insist_on(&quota(&format!("count/{resource}"))).await?;

    let (accepted, pid) = (Cell::new(0), host.pid());
    let filling = async {
        try_join_all((0..CLIENTS).map(|client| fill(&target, kind, client, &accepted))).await?;
        sleep(SETTLING).await;
        replace_pod(&target).await
    };
    let first = peak_of(|| vec![pid], filling).await;
    host.check_alive()?;

    host.kill()?;
    host.relaunch()?;
    let pid = host.pid();
    let second = peak_of(|| vec![pid], async {
        sleep(SETTLING).await;
        replace_pod(&until_ready(&host)?).await
    });
    let second = second.await;
    host.check_alive()?;
    let note = format!("({:.0} MB after a restart; {} objects)", second?, accepted.get());
    report.add(format!("full of {resource}: anonymous memory").leak(), "coracle", first?, "MB", note);
    Ok(())
}

fn until_ready(host: &Host) -> anyhow::Result<Target> {
    host.kubectl()?.until_ok("get --raw /readyz")?;
    eventually(|| host.target())
}

/// Returns when the store is full, or when the server takes none of the objects any more.
async fn fill(target: &Target, kind: &Kind, client: usize, accepted: &Cell<usize>) -> anyhow::Result<()> {
    let mut installer = Installer::new(target, "default".to_owned()).await?;
    let (started, mut refusals) = (Instant::now(), 0);
    for (number, object) in kind.objects.iter().cycle().enumerate() {
        match installer.refusal_of(&copy_of(object, number * CLIENTS + client)).await? {
            None => {
                accepted.update(|count| count + 1);
                refusals = 0;
            }
            Some(why) if why.contains(FULL) => break,
            Some(why) if refusals > kind.objects.len() => {
                eprintln!("    {}: the store is not full: {why}", kind.name);
                break;
            }
            Some(_) => refusals += 1,
        }
        ensure!(started.elapsed() < PATIENCE, "the store is not full after {} objects", accepted.get());
    }
    Ok(())
}

fn copy_of(object: &Value, number: usize) -> Value {
    let mut copy = object.clone();
    let name = match (object["spec"]["names"]["plural"].as_str(), object["spec"]["group"].as_str()) {
        (Some(plural), Some(group)) => {
            let group = format!("copy-{number}.{group}");
            copy["spec"]["group"] = json!(group);
            format!("{plural}.{group}")
        }
        _ => format!("copy-{number}"),
    };
    copy["metadata"]["name"] = name.into();
    copy
}

async fn replace_pod(target: &Target) -> anyhow::Result<()> {
    let mut connection = target.connect().await?;
    connection.call(Method::DELETE, PODS, "").await?;
    let exists = async || {
        let list: Value = serde_json::from_slice(&connection.call(Method::GET, PODS, "").await?)?;
        Ok(list["items"].as_array().is_some_and(|pods| !pods.is_empty()))
    };
    until(Duration::from_mins(1), exists).await.context("the deleted pod is not replaced")
}
