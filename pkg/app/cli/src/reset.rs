//! `coracle server --cluster-reset`: makes this server the only one of its cluster.

use std::path::Path;

use anyhow::{bail, ensure};
use backup::restore::{self, RESET_FLAG};
use component_base::clock::{Clock as _, SystemClock};
use component_base::durable;
use config::ServerOptions;
use membership::ServerDirectory;
use membership::reset::describe_aside;
use volume_api::volume::LocalVolume;

use crate::output::printable;
use crate::question::{ask, is_at_terminal};
use crate::restore::{RestoreStepPrinter, restore_snapshot};
use crate::set_aside;

pub fn run(options: &ServerOptions) -> anyhow::Result<()> {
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
    review(data_dir)?;
    println!("Making this server the only one of its cluster, with its current data.");
    let mut steps = RestoreStepPrinter::begin();
    // Otherwise the next start would repeat an interrupted join and delete the data.
    ServerDirectory::of(data_dir).complete_join()?;
    let reset = restore::reset(data_dir, SystemClock.wall().as_secs(), &mut |what| steps.done(&what))?;
    server::successor::forget(data_dir)?;
    steps.done(&format!("put it into place{}", describe_aside(reset.aside.as_ref())));
    steps.end();
    match reset.others.join(", ").as_str() {
        "" => println!("It was the only server: nothing is lost."),
        others => println!("Changes that only the other servers ({others}) had received are lost."),
    }
    if reset.learner {
        println!(
            "This server was new and had not caught up: much more may be lost. Another server, or a snapshot, may have it."
        );
    }
    println!("Now start it without --cluster-reset. Other servers stop when they come back, and say why. On each,");
    println!("`coracle machine rejoin --server https://THIS:6443`, or one start with --resync, lets it join again.");
    Ok(())
}

/// Names the servers that the reset drops, and the volumes that only they hold. At a terminal, it asks.
fn review(data_dir: &Path) -> anyhow::Result<()> {
    backup::mounted::resume(data_dir)?;
    if restore::cluster_in(data_dir)?.is_none() {
        return Ok(());
    }
    let store = membership::read_store(&data_dir.join("server/db"))?;
    restore::refuse_others(&store.others)?;

    let objects = export::objects_of(&store.state, pki::SecretKeys::default(), "persistentvolumes");
    let local = |object| LocalVolume::of(apimachinery::json::from_value(object).ok()?).ok();
    let volumes: Vec<LocalVolume> = objects.iter().filter_map(local).collect();
    for other in &store.others {
        eprintln!("The server {} leaves the cluster, with the changes that this one has not received.", other.name);
        for volume in volumes.iter().filter(|volume| volume.node == other.name) {
            eprintln!(
                "  Only it holds the volume of {} in {}, until it joins again.",
                volume.claim,
                printable(&volume.path)
            );
        }
    }

    ensure!(store.others.is_empty() || !is_at_terminal() || ask("Reset the cluster?"), "nothing was changed");
    set_aside::review_older(data_dir, "db", true)
}
