//! A server and an agent: the cluster for the conformance tests, and for the judges in `test/suites/upstream`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::Host;
use super::scenarios::{explained, wait_nodes};
use super::trio::{self, Trio};
use crate::families::{Families, at};
use crate::kube_clients::unpooled_client;
use crate::kubectl::Kubectl;
use crate::{conformance_client, host, refusals};

/// The argument that runs the conformance tests.
pub const CONFORMANCE: &str = "conformance";

/// Starts both hosts, the server with these flags, and waits for their nodes.
fn start(flags: &str) -> anyhow::Result<Vec<Host>> {
    super::prepare()?;
    let families = Families::of_run();
    let mut hosts = vec![Host::start_with("server", 1, families)?, Host::start_with("agent", 2, families)?];
    hosts.iter().try_for_each(equip)?;
    hosts[0].launch(format!("server {flags}{}", families.flags().join(" ")).trim_end())?;
    let join = format!("agent --server=https://{} --token={}", at(&hosts[0].address, 6443), hosts[0].token()?);
    hosts[1].launch(&join)?;
    wait_nodes(&hosts[0].kubectl()?, &mut hosts, 2)?;
    Ok(hosts)
}

/// Prepares a host for any test, with the images that most scenarios do without.
fn equip(host: &Host) -> anyhow::Result<()> {
    host.add_images(&["web-v2", "extension"])?;
    own_logs(host)
}

/// Gives a host its own `/var/log`, because kubelets remove the logs of pods that they do not know.
pub(super) fn own_logs(host: &Host) -> anyhow::Result<()> {
    let logs = host.dir.join("log");
    std::fs::create_dir_all(&logs)?;
    host.run(&format!("mount --bind {} /var/log", logs.display())).map(drop)
}

/// Adds two servers if `has_three`. Also returns the kubeconfig that reaches all servers.
fn grown(server: &Host, has_three: bool) -> anyhow::Result<(Option<Trio>, PathBuf)> {
    if !has_three {
        return Ok((None, server.kubeconfig_at(&server.address)?));
    }
    let trio = Trio::join(&server.address, &server.token()?)?;
    let kubeconfig = trio.balancer.kubeconfig(&server.kubeconfig())?;
    Ok((Some(trio), kubeconfig))
}

/// Runs the tests of `test/suites/conformance` for the arguments `[--three-servers] [FILTER…]`.
pub fn conformance(words: &[String]) -> anyhow::Result<()> {
    let (has_three, filters) = trio::chosen(words);
    let Some(tests) = conformance::run::choose(filters)? else { return Ok(()) };
    let hosts = start(if has_three { "--cluster-init " } else { "" })?;
    let (trio, kubeconfig) = grown(&hosts[0], has_three)?;
    explained(hosts, |_| {
        let outcome = tokio::runtime::Runtime::new()?.block_on(async {
            let client =
                if has_three { unpooled_client(&kubeconfig).await } else { conformance_client(&kubeconfig).await };
            let label = |test: &str| trio::label(CONFORMANCE, has_three, test);
            conformance::run::run(&client?, &Kubectl::new(&kubeconfig), tests, label).await
        });
        if let Err(refused) = refusals::check_hosts(CONFORMANCE) {
            return outcome.context(format!("{refused:#}")).and(Err(refused));
        }
        outcome?;
        trio.iter().try_for_each(|trio| trio.balancer.check_spread())
    })
}

/// Runs a command beside the cluster, with `KUBECONFIG`, and with `LAB`, the directory of the hosts' directories. With
/// `--third PROGRAM` first, a third host runs that program with the same variables. With `--three-servers` before
/// that, `KUBECONFIG` leads to a balancer in front of three servers. A single server also gets `LAB_SERVER_FLAGS`.
pub fn lab(words: &[String]) -> anyhow::Result<()> {
    let (has_three, words) = trio::chosen(words);
    let (third, command) = match words {
        [flag, program, command @ ..] if flag == "--third" => (Some(program), command),
        command => (None, command),
    };
    let (program, arguments) =
        command.split_first().context("usage: e2e lab [--three-servers] [--third PROGRAM] COMMAND…")?;
    let flags = std::env::var("LAB_SERVER_FLAGS").unwrap_or_default();
    ensure!(flags.is_empty() || !has_three, "LAB_SERVER_FLAGS works only with one server");
    let mut hosts = start(format!("{} ", if has_three { "--cluster-init" } else { &flags }).trim_start())?;
    let (trio, kubeconfig) = grown(&hosts[0], has_three)?;
    let environment = [("KUBECONFIG", kubeconfig), ("LAB", host::work_dir())];
    if let Some(program) = third {
        let host = Host::start("third", 3)?;
        equip(&host)?;
        // It ends with its host.
        drop(host.command(Path::new(program)).envs(environment.clone()).spawn()?);
        hosts.push(host);
    }
    let status = Command::new(program).args(arguments).envs(environment).status().with_context(|| program.clone())?;
    ensure!(status.success(), "{program} ended with {status}");
    trio.iter().try_for_each(|trio| trio.balancer.check_spread())
}
