//! The rows of the API server: Coracle without a node, and another server under the same load.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum as _;

use crate::api_rows::{self, Row};
use crate::load::Size;
use crate::report::Report;
use crate::server::Server;
use crate::subject::Subject;
use crate::{ApiOptions, definitions, load, node};

/// Measures a server without a node, then one with a thousand custom definitions.
pub async fn all(options: &ApiOptions, report: &mut Report) -> anyhow::Result<()> {
    let _ = std::fs::remove_dir_all(e2e::host::repository().join("build/bench"));
    if is_http2(options) {
        report.add_setting("HTTP/2");
    }
    if options.servers > 1 {
        let is_wanted = options.rows.is_empty() || options.rows.contains(&Row::Definitions);
        ensure!(!is_wanted, "the row definitions runs on one server; choose other rows with --rows");
        report.add_setting(&format!("{} servers", options.servers));
    }
    let size = if options.quick { Size::QUICK } else { Size::FULL };
    let peer = options.peer.subject(is_http2(options)).await?;
    let outcome = rows(options, size, peer.as_ref(), report).await;
    if let Some(peer) = peer {
        peer.leave().await?;
    }
    outcome
}

fn is_http2(options: &ApiOptions) -> bool {
    options.http == "2"
}

async fn rows(options: &ApiOptions, size: Size, peer: Option<&Subject>, report: &mut Report) -> anyhow::Result<()> {
    let wanted = if options.rows.is_empty() { Row::value_variants() } else { &*options.rows };
    let (special, common): (Vec<Row>, Vec<Row>) = wanted.iter().partition(|row| **row == Row::Definitions);
    let (looped, plain): (Vec<Row>, Vec<Row>) = common.iter().partition(|row| row.needs_loops() && !options.loops);
    for (rows, loops, peer) in [(plain, options.loops, peer), (looped, true, None)] {
        if rows.is_empty() {
            continue;
        }
        let servers = Server::start_cluster(if loops { "loops" } else { "load" }, loops, options.servers).await?;
        for server in &servers {
            calm(server.pid()).await?;
        }
        api_rows::all(&Subject::of(&servers, is_http2(options)).await?, size, &rows, report).await?;
        drop(servers);
        if let Some(peer) = peer {
            api_rows::all(peer, size, &rows, report).await?;
        }
    }
    if !special.is_empty() {
        with_definitions(options, size, report).await?;
        if let Some(peer) = peer {
            definitions::many(peer, size, report).await?;
            definitions::discard(&peer.target).await?;
        }
    }
    Ok(())
}

/// Measures the cost of definitions while they are created and at the next start.
async fn with_definitions(options: &ApiOptions, size: Size, report: &mut Report) -> anyhow::Result<()> {
    let server = Server::start("definitions", options.loops).await?;
    calm(server.pid()).await?;
    let empty = node::rss_mb(server.pid())?;
    definitions::many(&Subject::of(std::slice::from_ref(&server), is_http2(options)).await?, size, report).await?;
    drop(server);
    let server = Server::start("definitions", options.loops).await?;
    let ready = server.ready_after.as_secs_f64();
    definitions::all_served(&server.target()?, size).await?;
    report.add("start to /readyz with the definitions", "coracle", ready, "s", "");
    // Memory that only the start needs is returned to the system within this time.
    tokio::time::sleep(Duration::from_secs(30)).await;
    let note = format!("({empty:.0} MB without them)");
    report.add("memory 30 s after that start", "coracle", node::rss_mb(server.pid())?, "MB", note);
    Ok(())
}

/// Waits until a new server is idle, because its startup work would distort the figures.
async fn calm(process: u32) -> anyhow::Result<()> {
    let mut before = node::cpu_ticks(process)?;
    load::until(Duration::from_secs(30), async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let now = node::cpu_ticks(process)?;
        // A tick is a hundredth of a second.
        Ok(now - std::mem::replace(&mut before, now) <= 2.0)
    })
    .await
    .context("the server does not come to rest")
}
