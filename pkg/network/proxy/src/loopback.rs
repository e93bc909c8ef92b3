//! The sysctl `route_localnet`, which lets connections to 127.0.0.1 reach pods. It also opens the machine's loopback addresses
//! to its neighbours, so the proxy has it on only while the chain `guard-loopback` is in force.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const SETTING: &str = "/proc/sys/net/ipv4/conf/all/route_localnet";
pub(crate) const GUARD: &str = "ip coracle_proxy guard-loopback";

/// The setting, and a record of the machine's own value, which `coracle-killall` reads too.
#[derive(Clone, Debug)]
pub struct RouteLocalnet {
    record: PathBuf,
}

impl RouteLocalnet {
    /// The record is in `run_dir`, because a reboot resets the setting.
    pub fn new(run_dir: &Path) -> Self {
        Self { record: run_dir.join("route_localnet") }
    }

    /// Records the machine's own value, unless it is known. `after_old_release`: the last start here was that of a release
    /// that turned the setting on and kept no record.
    pub fn record(&self, after_old_release: bool) -> io::Result<()> {
        if self.record.exists() {
            return Ok(());
        }
        let is_own = is_on() && (!(after_old_release || is_guarded()) || is_configured());
        fs::write(&self.record, if is_own { "1" } else { "0" })
    }

    /// Turns the setting on if the guard is in force, and else puts back the machine's own value.
    pub(crate) fn follow_guard(&self) -> io::Result<()> {
        if !is_guarded() {
            return self.put_back();
        }
        if is_on() {
            return Ok(());
        }
        // Without a record, the guard shows whose value it is.
        let _ = fs::write(&self.record, "0");
        fs::write(SETTING, "1")
    }

    /// Puts back the machine's own value and forgets it: another proxy may turn the setting on from now.
    pub(crate) fn release(&self) -> io::Result<()> {
        if !self.record.exists() && !is_guarded() {
            return Ok(());
        }
        self.record(false)?;
        self.put_back()?;
        fs::remove_file(&self.record)
    }

    fn put_back(&self) -> io::Result<()> {
        if is_on() && !says_on(&self.record) { fs::write(SETTING, "0") } else { Ok(()) }
    }
}

fn says_on(file: &Path) -> bool {
    fs::read_to_string(file).is_ok_and(|value| value.trim() == "1")
}

fn is_on() -> bool {
    says_on(Path::new(SETTING))
}

fn is_guarded() -> bool {
    nft::has_rules(GUARD) == Some(true)
}

/// Whether the administrator's files turn the setting on.
fn is_configured() -> bool {
    let drop_ins = fs::read_dir("/etc/sysctl.d").into_iter().flatten().flatten().map(|entry| entry.path());
    let files =
        drop_ins.filter(|file| file.extension().is_some_and(|it| it == "conf")).chain(["/etc/sysctl.conf".into()]);
    let turns_on = |line: &str| line.replace([' ', '\t'], "").replace('/', ".") == "net.ipv4.conf.all.route_localnet=1";
    files.filter_map(|file| fs::read_to_string(file).ok()).any(|text| text.lines().any(turns_on))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard(is_wanted: bool) {
        let table =
            if is_wanted { format!("table ip coracle_proxy {{\n{}}}", nft::LOOPBACK_GUARD) } else { String::new() };
        netns::run("nft", &["-f", "-"], &format!("flush ruleset\n{table}\n"));
    }

    #[test]
    fn without_the_guard_the_machine_has_its_own_value() {
        if !netns::privileged_with_nftables() {
            return;
        }
        netns::Space::new("loopback").within(|| {
            for (what, found, has_guard, after_old_release, own) in [
                ("off", "0", false, false, false),
                ("on", "1", false, false, true),
                ("upgrade", "1", true, false, is_configured()),
                ("upgrade after coracle-killall", "1", false, true, is_configured()),
            ] {
                let run_dir = tempfile::tempdir().unwrap();
                let setting = RouteLocalnet::new(run_dir.path());
                fs::write(SETTING, found).unwrap();
                guard(has_guard);
                for is_guarded in [true, false, true] {
                    setting.record(after_old_release).unwrap();
                    guard(is_guarded);
                    setting.follow_guard().unwrap();
                    assert_eq!(is_on(), is_guarded || own, "{what}");
                }
                setting.release().unwrap();
                assert_eq!(is_on(), own, "{what}");
                guard(false);
                fs::write(SETTING, "1").unwrap();
                setting.release().unwrap();
                assert!(is_on(), "the value of another proxy stays");
            }
        });
    }
}
