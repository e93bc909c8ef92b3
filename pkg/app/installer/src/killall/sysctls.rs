//! Puts back the sysctls that a node has recorded in its run directory.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use component_base::files;

use crate::{entries, remove_file, tell};

/// Then removes the record.
pub fn put_back_forwarding(run_dir: &Path, has_other_bridge: bool) -> anyhow::Result<()> {
    let record = files::read_text(run_dir.join("sysctls"))?.unwrap_or_default();
    // Docker or libvirt may have started later and found forwarding on.
    if has_other_bridge && !record.is_empty() {
        tell("Forwarding of packets stays on, because another program has a bridge here.");
    }

    for (name, value) in record.lines().filter_map(|line| line.split_once(' ')).filter(|_| !has_other_bridge) {
        // A machine that still forwards would lose its default route.
        if name.ends_with("/accept_ra") && present("net/ipv6/conf/all/forwarding").as_deref() != Some("0") {
            continue;
        }
        if let Err(error) = put_back(name, value) {
            tell(&format!("{error:#}"));
        }
    }

    remove_file(&run_dir.join("sysctls"))
}

fn present(name: &str) -> Option<String> {
    Some(fs::read_to_string(format!("/proc/sys/{name}")).ok()?.trim().to_owned())
}

/// Unless its present value is the administrator's by now.
fn put_back(name: &str, value: &str) -> anyhow::Result<()> {
    let Some(present) = present(name).filter(|present| present != value) else { return Ok(()) };
    let mut files = entries("/etc/sysctl.d".as_ref())?;
    files.retain(|file| file.extension().is_some_and(|ending| ending == "conf"));
    files.push("/etc/sysctl.conf".into());
    for file in files.iter().filter(|file| !file.is_dir()) {
        if files::read_text(file)?.is_some_and(|text| sets(&text, name, &present)) {
            return Ok(());
        }
    }

    fs::write(format!("/proc/sys/{name}"), value).with_context(|| format!("cannot put back {name}"))
}

fn sets(file: &str, name: &str, value: &str) -> bool {
    let mut pairs = file.lines().filter_map(|line| line.split_once('='));
    pairs.any(|(key, set)| key.trim().replace('/', ".") == name.replace('/', ".") && set.trim() == value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_or_another_value_is_not_the_administrators_choice() {
        let files =
            ["net.ipv4.ip_forward = 1\r\n", "net/ipv4/ip_forward=1", "#net.ipv4.ip_forward=1", "net.ipv4.ip_forward=0"];
        assert_eq!(files.map(|file| sets(file, "net/ipv4/ip_forward", "1")), [true, true, false, false]);
    }
}
