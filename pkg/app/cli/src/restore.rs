//! Restores a snapshot into a data directory.

use std::path::Path;
use std::time::Instant;

use backup::lineage::ReplacedCluster;
use backup::{Archive, restore};
use clap::Parser as _;
use component_base::clock::{Clock as _, SystemClock};
use config::{Cli, Command};
use jiff::Timestamp;
use join::protocol::SharedSettings;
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
    let header = archive.header.clone();
    println!("Restoring {}, saved {} on {:?}.", path.display(), format_time(header.created), header.node);
    steps.done(&format!("checked the data of revision {}", header.revision));
    let now = SystemClock.wall().as_secs();
    let restored = restore::restore((path, archive), replaces, data_dir, now, &mut |what| steps.done(&what))?;
    server::successor::forget(data_dir)?;
    let aside = describe_aside(restored.aside.as_ref());
    steps.done(&format!("put it into {}{aside}", data_dir.join("server").display()));
    steps.end();
    if backup::rehearsal::is_marked(data_dir) {
        println!("The server is a rehearsal, because {} exists.", backup::rehearsal::mark_path(data_dir).display());
    }
    println!("Now start the server as usual: coracle server{}", unusual_flags(&header.settings));
    println!(
        "Agents look for the former servers. If this machine has a new address, give them --server https://THIS:6443."
    );
    println!(
        "Other servers join again with that flag, --token and --resync. Stop those that still run: they do not notice the"
    );
    println!("restore by themselves, and continue as the old cluster.");
    Ok(())
}

pub fn format_time(unix: u64) -> String {
    let at = i64::try_from(unix).ok().and_then(|unix| Timestamp::from_second(unix).ok());
    at.map_or_else(|| "-".to_owned(), apimachinery::time::format)
}

/// The flags that a server needs to have the cluster's settings.
fn unusual_flags(settings: &SharedSettings) -> String {
    unusual_settings(settings).iter().map(|(flag, value)| format!(" {flag}={value}")).collect()
}

/// Those that differ from the defaults.
pub fn unusual_settings(settings: &SharedSettings) -> SharedSettings {
    let Ok(Cli { command: Command::Server(options) }) = Cli::try_parse_from(["coracle", "server"]) else {
        return settings.clone();
    };
    let defaults = options.shared_settings();
    let mut differing = settings.clone();
    differing.retain(|flag, value| defaults.get(flag) != Some(value));
    differing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_that_differ_from_the_defaults_are_printed() {
        let settings = |domain: &str| {
            let arguments = ["coracle", "server", "--cluster-domain", domain];
            match Cli::try_parse_from(arguments).expect("the flags parse").command {
                Command::Server(options) => options.shared_settings(),
                _ => panic!("not a server"),
            }
        };
        assert_eq!(unusual_flags(&settings("cluster.local")), "");
        assert_eq!(unusual_flags(&settings("a.b")), " --cluster-domain=a.b");
    }
}
