//! `coracle dev`: development clusters on this machine.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use config::dev::DevCommand;
use dev_cluster::images::{self, ImageUser};
use dev_cluster::record::DevCluster;
use dev_cluster::{Progress, forwarder, lifecycle};
use futures::future::LocalBoxFuture;
use indicatif::ProgressBar;

use crate::output::print_table;

const SPINNER_INTERVAL: Duration = Duration::from_millis(100);

pub fn run(command: DevCommand) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let begun = Instant::now();
        match command {
            DevCommand::Up { cluster, shape } => {
                greet(
                    &with_progress(async |progress| lifecycle::up(&cluster.name, shape, progress).await).await?,
                    begun,
                );
            }
            DevCommand::Start(cluster) => {
                let cluster = DevCluster::require(&cluster.name)?;
                greet(&with_progress(async |progress| lifecycle::start(cluster, progress).await).await?, begun);
            }
            DevCommand::Stop(cluster) => {
                lifecycle::stop(&DevCluster::require(&cluster.name)?).await?;
                println!("Stopped the cluster {0}. `coracle dev start {0}` starts it again.", cluster.name);
            }
            DevCommand::Down(cluster) => match DevCluster::require(&cluster.name) {
                Ok(found) => {
                    lifecycle::down(&found).await?;
                    println!("Removed the cluster {}.", cluster.name);
                }
                // Scripts remove a cluster whether or not it came up.
                Err(error) if matches!(DevCluster::find(&cluster.name), Ok(None)) => eprintln!("note: {error}"),
                Err(error) => return Err(error),
            },
            DevCommand::List => list().await?,
            DevCommand::Ports(cluster) => ports(&DevCluster::require(&cluster.name)?).await?,
            DevCommand::Load { images, cluster, restart } => {
                load(&DevCluster::require(&cluster.cluster)?, &images, restart).await?;
            }
            DevCommand::Power { state, node, cluster } => {
                let cluster = DevCluster::require(&cluster.cluster)?;
                let node = cluster.node(&node)?;
                match state.as_str() {
                    "off" => lifecycle::power_off(&cluster, &node).await?,
                    _ => lifecycle::power_on(&cluster, &node).await?,
                }
                println!("{} is {state}.", node.name);
            }
            DevCommand::Kubeconfig(cluster) => {
                let file = DevCluster::require(&cluster.name)?.own_kubeconfig();
                print!("{}", std::fs::read_to_string(file).context("the cluster has never been ready")?);
            }
        }
        Ok(())
    })
}

/// Shows the steps beside a spinner, or as lines where there is no terminal. Nothing is drawn before the first step, so that
/// sudo can ask.
async fn with_progress<T>(work: impl AsyncFnOnce(Progress<'_>) -> T) -> T {
    let spinner = ProgressBar::new_spinner();
    let show = |step: &str| {
        if spinner.is_hidden() {
            return eprintln!("{step}");
        }
        spinner.set_message(step.to_owned());
        spinner.enable_steady_tick(SPINNER_INTERVAL);
    };
    let outcome = work(&show).await;
    spinner.finish_and_clear();
    outcome
}

fn greet(cluster: &DevCluster, begun: Instant) {
    println!("The cluster {} is ready after {:.1} s.", cluster.name, begun.elapsed().as_secs_f64());
    println!("  Context   {}, now current in {}", cluster.context(), cluster.kubeconfig.display());
    println!("  Registry  localhost:{}", cluster.registry_port);
    println!("  Logs      {}", cluster.directory.display());
}

async fn list() -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for cluster in DevCluster::all()? {
        let (on, off) = cluster.nodes_by_power().await;
        let off: Vec<&str> = off.iter().map(|node| node.name.as_str()).collect();
        let state = match (on.len(), off.len()) {
            (0, _) => "stopped".to_owned(),
            _ if forwarder::ports(&cluster).await.is_err() => "unreachable; start it".to_owned(),
            (_, 0) => "running".to_owned(),
            _ => format!("running without {}", off.join(", ")),
        };
        let servers = cluster.options.servers.to_string();
        let agents = cluster.options.agents.to_string();
        let api = format!("127.0.0.1:{}", cluster.api_port);
        let registry = format!("localhost:{}", cluster.registry_port);
        rows.push([cluster.name, cluster.driver.name().to_owned(), servers, agents, api, registry, state]);
    }
    print_table(["NAME", "DRIVER", "SERVERS", "AGENTS", "API", "REGISTRY", "STATE"], rows.into_iter());
    Ok(())
}

fn not_running(cluster: &DevCluster) -> String {
    format!("the cluster {0} does not run; start it with `coracle dev start {0}`", cluster.name)
}

async fn ports(cluster: &DevCluster) -> anyhow::Result<()> {
    let all = forwarder::ports(cluster).await.ok().with_context(|| not_running(cluster))?;
    let first = cluster.nodes_by_power().await.0.first().with_context(|| not_running(cluster))?.address;
    let rows = all.into_iter().map(|forwarded| {
        let address = forwarded.local.map_or(format!("{first}:{}", forwarded.port), |port| format!("localhost:{port}"));
        [address, format!("{}/{}", forwarded.port, forwarded.protocol), Vec::from_iter(forwarded.users).join(", ")]
    });
    print_table(["ADDRESS", "PORT", "FOR"], rows);
    Ok(())
}

async fn load(cluster: &DevCluster, wanted: &[String], restarts: bool) -> anyhow::Result<()> {
    let (on, off) = cluster.nodes_by_power().await;
    ensure!(!on.is_empty(), not_running(cluster));
    off.iter().for_each(|node| eprintln!("warning: {} is off, and does not get the images", node.name));
    let mut names = Vec::new();
    for image in wanted {
        let loaded = with_progress(async |progress| images::load(cluster, &on, image, progress).await).await?;
        loaded.iter().for_each(|name| println!("Loaded {name}"));
        names.extend(loaded);
    }
    let client = client::from_kubeconfig(&cluster.own_kubeconfig()).await?;
    let users = ImageUser::all(&client, &names).await.context("cannot look for the users of the images")?;
    if users.is_empty() {
        return Ok(());
    }
    let listed = users.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if !restarts && !crate::ask(&format!("Restart {listed}?")) {
        eprintln!("note: running pods keep their image; --restart restarts {listed}");
        return Ok(());
    }
    for user in users {
        user.restart(&client).await?;
        println!("Restarted {user}");
    }
    Ok(())
}
