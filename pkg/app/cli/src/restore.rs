//! Restores a snapshot into a data directory.

use std::path::Path;
use std::time::Instant;

use backup::timeline::ReplacedCluster;
use backup::{Archive, restore};
use component_base::clock::{Clock as _, SystemClock};
use jiff::Timestamp;
use membership::reset::describe_aside;

/// Prints each finished step with its duration.
pub struct RestoreStepPrinter {
    begun: Instant,
    last: Instant,
}

impl RestoreStepPrinter {
    pub fn begin() -> Self {
        Self { begun: Instant::now(), last: Instant::now() }
    }

    pub fn done(&mut self, what: &str) {
        println!("  {what}: {:.2} s", self.last.elapsed().as_secs_f64());
        self.last = Instant::now();
    }

    pub fn end(self) {
        println!("Done in {:.2} s.", self.begun.elapsed().as_secs_f64());
    }
}

pub fn restore_snapshot(path: &Path, data_dir: &Path) -> anyhow::Result<()> {
    let steps = RestoreStepPrinter::begin();
    restore_archive((path, restore::open(path)?), None, data_dir, steps)
}

/// `steps` began before the snapshot was read.
pub fn restore_archive(
    (path, archive): (&Path, Archive),
    replaces: Option<Vec<ReplacedCluster>>,
    data_dir: &Path,
    mut steps: RestoreStepPrinter,
) -> anyhow::Result<()> {
    migrations::check(data_dir)?;
    let header = archive.header.clone();
    let place = if header.node.is_empty() { String::new() } else { format!(" on {:?}", header.node) };
    println!("Restoring {}, saved {}{place}.", path.display(), format_time(header.created));
    steps.done(&format!("checked the data of revision {}", header.revision));
    let now = SystemClock.wall().as_secs();
    let restored = restore::restore((path, archive), replaces, data_dir, now, &mut |what| steps.done(&what))?;
    succession::restored::forget(data_dir)?;
    let aside = describe_aside(restored.aside.as_ref());
    steps.done(&format!("put it into {}{aside}", data_dir.join("server").display()));
    steps.end();
    if backup::rehearsal::is_marked(data_dir) {
        println!("The server is a rehearsal, because {} exists.", backup::rehearsal::mark_path(data_dir).display());
    } else {
        println!("The server takes the cluster's settings, with its bucket and virtual IPs if it has any.");
    }
    println!("Now start the server as usual: coracle server");
    println!(
        "Agents look for the former servers. If this machine has a new address, run `coracle reconnect ADDRESS` on them."
    );
    println!(
        "Other servers join again with `coracle machine rejoin`. Stop those that still run: they do not notice the"
    );
    println!("restore by themselves, and continue as the old cluster.");
    Ok(())
}

pub fn format_time(unix: u64) -> String {
    let at = i64::try_from(unix).ok().and_then(|unix| Timestamp::from_second(unix).ok());
    at.map_or_else(|| "-".to_owned(), apimachinery::time::format)
}
