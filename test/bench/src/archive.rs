//! The cost of the log archive: the same writes with and without it, in turns. The S3 server shares this machine.

use anyhow::ensure;
use e2e::hosts::{self, Host, s3, wait_members};
use e2e::kubectl::eventually;
use hyper::Method;

use crate::drive::Until;
use crate::load::config_map;
use crate::report::Report;
use crate::subject::Processes;

/// Single runs differ by more than the archive costs.
const ROUNDS: usize = 7;
/// The store's history holds far fewer, so the archive has to keep up.
const WRITES: usize = 150_000;

pub fn all(report: &mut Report) -> anyhow::Result<()> {
    hosts::prepare()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let (_bucket, settings) = s3::start()?;
    let settings = settings + &s3::recovery_key("recovery.key")?.1;
    let mut runs = [Vec::new(), Vec::new()];
    for (number, archives) in (1..).zip([false, true].repeat(ROUNDS)) {
        let mut host = Host::start("server", number)?;
        host.write("etc/config.yaml", &settings)?;
        host.launch(&format!("server --disable-agent --etcd-s3-folder={number} --log-archive={archives}"))?;
        wait_members(&host, 1)?;
        let create = |at: usize| ("/api/v1/namespaces/default/configmaps".to_owned(), config_map(&format!("a{at:07}")));
        let processes: Processes = [host.pid()].into_iter().collect();
        let driven =
            runtime.block_on(processes.drive(&[host.target()?], Method::POST, Until::Answers(WRITES), create))?;
        eprintln!("    archive {archives}: {:.0}/s", driven.rate);
        eventually(|| host.coracle("status"))?;
        ensure!(!host.log_tail(1000).contains("log archive"), "the archive did not keep up: {}", host.log_tail(5));
        runs[usize::from(archives)].push(driven);
    }
    for (mut runs, name) in runs.into_iter().zip(["without archive", "with archive"]) {
        runs.sort_by(|a, b| a.rate.total_cmp(&b.rate));
        report.load("create ConfigMap (300 B), 32 clients, durable; median run", name, &runs[ROUNDS / 2], "");
    }
    Ok(())
}
