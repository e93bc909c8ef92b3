//! `coracle server --cluster-reset`: makes this server the only one of its cluster.

use anyhow::bail;
use backup::restore::{self, RESET_FLAG};
use component_base::clock::{Clock as _, SystemClock};
use component_base::durable;
use config::ServerOptions;
use membership::ServerDirectory;
use membership::reset::describe_aside;

use crate::restore::{RestoreStepPrinter, restore_snapshot};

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
        restore_snapshot(file, data_dir)?;
        durable::write_private(&flag, b"")?;
        return Ok(());
    }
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
    println!(
        "Now start it without --cluster-reset. Other servers stop when they come back, and say why. To join again, start"
    );
    println!("each with coracle server --server https://THIS:6443 --token … --resync, which moves its old data aside.");
    Ok(())
}
