//! firewalld, which rejects traffic that no zone allows.

use std::path::Path;
use std::{fs, io};

use component_base::files;
use component_base::programs::answer;
use families::PerFamily;
use ipnet::IpNet;

use super::rules::{Condition, InputFilter, Owner, Values};

/// Adds the pod ranges to the zone `trusted`, both now and permanently, and records them in `note`. Returns whether
/// firewalld runs.
pub fn trust(cluster: &PerFamily<IpNet>, note: &Path) -> bool {
    if answer("firewall-cmd", &["--state"]).is_none() {
        return false;
    }
    for range in cluster.iter() {
        for lasting in [&[][..], &["--permanent"]] {
            let ask = |verb: &str| {
                let source = format!("--{verb}-source={range}");
                answer("firewall-cmd", &[lasting, &["--zone=trusted", &source]].concat())
            };
            if ask("query").is_some() {
                continue;
            }
            match ask("add") {
                Some(_) => {
                    tracing::info!(cluster = %range, ?lasting, "added the pod range to firewalld's zone trusted");
                    let _ = note.parent().map(fs::create_dir_all);
                    let _ = fs::write(note, cluster.to_string().replace(',', "\n"));
                }
                None => tracing::warn!(
                    "firewalld blocks pod traffic; allow it with: \
                     firewall-cmd --permanent --zone=trusted --add-source={range} && firewall-cmd --reload"
                ),
            }
        }
    }
    true
}

/// Takes the rules out that [`trust`] has caused, so that the rest is the administrator's will.
pub fn leave_out_own_rules(filter: &mut InputFilter, pods: IpNet, note: &Path) -> io::Result<()> {
    if filter.owner == Owner::Firewalld && files::optional(note, fs::metadata(note))?.is_some() {
        let for_all_pods = [Condition::Is(Values::Sources(vec![pods.trunc()]))];
        let choices_of_zones = filter.chains.iter_mut().filter(|(name, _)| name.starts_with("filter_INPUT"));
        choices_of_zones.for_each(|(_, rules)| rules.retain(|rule| rule.conditions != for_all_pods));
    }
    Ok(())
}

/// Undoes [`trust`], also while firewalld is stopped.
pub fn distrust(note: &Path) -> io::Result<()> {
    for range in files::read_text(note)?.unwrap_or_default().split_whitespace() {
        let removal = ["--quiet", "--zone=trusted", &format!("--remove-source={range}")];
        answer("firewall-cmd", &removal);
        if answer("firewall-cmd", &[&["--permanent"], &removal[..]].concat()).is_none() {
            answer("firewall-offline-cmd", &removal);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_note_leaves_nothing_to_undo() {
        let directory = tempfile::tempdir().unwrap();
        distrust(&directory.path().join("note")).unwrap();
        assert_eq!(distrust(directory.path()).unwrap_err().kind(), io::ErrorKind::IsADirectory);
    }
}
