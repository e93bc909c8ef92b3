//! Judges the servers' reports on the encryption of Secrets. It claims only what every server has checked.

use crate::{Report, ServerInspection, ServerReport};

const ENCRYPTED: &str = "All Secrets in the store are encrypted.";
const KEY_BESIDE_STORE: &str =
    "The key is beside the store and in its snapshots, so it does not protect a stolen disk.";
const KEY_IN_FILE: &str =
    "The key is only in the key file. It protects a stolen disk if that file is on other storage.";
const FINISH: &str = "`coracle secrets-encrypt enable` finishes the work.";

/// The result of a check of all servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterFinding {
    pub notes: Vec<String>,
    /// If there is one, the check has failed.
    pub problems: Vec<String>,
}

impl ClusterFinding {
    pub fn add(&mut self, other: Self) {
        self.notes.extend(other.notes);
        self.problems.extend(other.problems);
    }
}

impl Report {
    pub fn encryption(&self) -> ClusterFinding {
        let mut finding = ClusterFinding::default();
        let mut answered = Vec::new();
        for (name, server) in &self.servers {
            match server {
                Ok(server) => answered.push((name.as_str(), server)),
                Err(error) => finding.problems.push(format!("Not checked: {error}.")),
            }
        }
        finding.notes.extend(unused_key_file(&answered));
        let has_next = |server: &ServerReport| inspection(server).is_some_and(|found| found.has_next_key);
        if answered.iter().all(|(_, server)| server.secrets_key.is_none() && !has_next(server)) {
            finding.notes.push("Secrets are not encrypted. `coracle secrets-encrypt enable` turns that on.".to_owned());
            return finding;
        }
        if self.is_busy() {
            finding.problems.push("A command is replacing keys. Ask again when it has finished.".to_owned());
            return finding;
        }
        finding.problems.extend(answered.iter().filter_map(|(name, server)| unchecked(name, server)));
        let unfinished = unfinished(&answered);
        if !unfinished.is_empty() {
            finding.problems.extend(unfinished.into_iter().chain([FINISH.to_owned()]));
        }
        if finding.problems.is_empty() {
            let is_from_file = answered.iter().all(|(_, server)| server.is_key_from_file);
            let key = if is_from_file { KEY_IN_FILE } else { KEY_BESIDE_STORE };
            finding.notes.extend([ENCRYPTED, key].map(str::to_owned));
        }
        finding.notes.extend(answered.iter().flat_map(|(name, server)| leftovers(name, server)));
        finding
    }
}

fn unused_key_file(servers: &[(&str, &ServerReport)]) -> Option<String> {
    let (name, waiting) =
        servers.iter().find(|(_, server)| server.newest_file_key.is_some() && !server.is_key_from_file)?;
    let others = servers.iter().filter(|(_, server)| server.newest_file_key != waiting.newest_file_key);
    let others: Vec<_> = others.map(|(name, _)| *name).collect();
    (!others.is_empty())
        .then(|| format!("The key file of {name} is not in use until it is also on {}.", others.join(", ")))
}

fn inspection(server: &ServerReport) -> Option<&ServerInspection> {
    server.inspection.as_ref()?.as_ref().ok()
}

fn unchecked(name: &str, server: &ServerReport) -> Option<String> {
    match &server.inspection {
        Some(Ok(_)) => None,
        Some(Err(error)) => Some(format!("The store's files were not checked: {error}.")),
        None => Some(format!("The store's files of {name} were not checked.")),
    }
}

fn unfinished(servers: &[(&str, &ServerReport)]) -> Vec<String> {
    let mut problems = Vec::new();
    if servers.windows(2).any(|pair| pair[0].1.secrets_key != pair[1].1.secrets_key) {
        problems.push("The servers encrypt with different keys.".to_owned());
    }
    let mut report = |text: &str, holds: &dyn Fn(&ServerReport) -> bool| {
        let names: Vec<&str> = servers.iter().filter(|(_, server)| holds(server)).map(|(name, _)| *name).collect();
        if !names.is_empty() {
            problems.push(format!("{text} on {}.", names.join(", ")));
        }
    };
    report("Some Secrets do not have the current key", &|server| {
        server.secrets.keys().any(|id| Some(id) != server.secrets_key.as_ref())
    });
    let found =
        |holds: fn(&ServerInspection) -> bool| move |server: &ServerReport| inspection(server).is_some_and(holds);
    report("The store's files still have Secrets in plain text", &found(|found| found.has_plain_text));
    report("The store's files still have Secrets with an earlier key", &found(|found| found.has_earlier_versions));
    report("A new key is not in use yet", &found(|found| found.has_next_key));
    // A single one is a leftover, which `leftovers` names.
    report("Several earlier keys remain", &found(|found| found.previous_keys.len() > 1));
    problems
}

/// Things that the administrator should know of, although no command has failed.
fn leftovers(name: &str, server: &ServerReport) -> Vec<String> {
    let Some(found) = inspection(server) else { return Vec::new() };
    let unused =
        found.previous_keys.first().filter(|_| found.previous_keys.len() == 1 && found.needs_only_current_key());
    let key = unused.map(|id| {
        format!(
            "{name} still has the earlier key {id}, which no Secret needs. `coracle secrets-encrypt enable` removes it."
        )
    });
    let directories = found
        .old_directories
        .iter()
        .map(|directory| format!("{name} has an earlier store in {}, which was not checked.", directory.display()));
    key.into_iter().chain(directories).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clean() -> ServerReport {
        ServerReport {
            secrets_key: Some("new".to_owned()),
            secrets: [("new".to_owned(), 3)].into(),
            inspection: Some(Ok(ServerInspection::default())),
            ..ServerReport::default()
        }
    }

    fn inspected(inspection: ServerInspection) -> ServerReport {
        ServerReport { inspection: Some(Ok(inspection)), ..clean() }
    }

    fn beside_a_clean_one(other: Result<ServerReport, String>) -> ClusterFinding {
        Report { servers: vec![("a".to_owned(), Ok(clean())), ("b".to_owned(), other)], progress: None }.encryption()
    }

    #[test]
    fn one_server_that_is_behind_or_unchecked_fails_the_status() {
        let nothing = ServerInspection::default;
        for (other, expected) in [
            (Err("server b: it does not answer".to_owned()), "Not checked: server b: it does not answer."),
            (Ok(ServerReport { inspection: Some(Err("server b: too old".to_owned())), ..clean() }), "b: too old"),
            (Ok(ServerReport { inspection: None, ..clean() }), "files of b were not checked"),
            (Ok(ServerReport { secrets_key: None, ..clean() }), "different keys"),
            (Ok(ServerReport { secrets: [(String::new(), 1)].into(), ..clean() }), "the current key on b."),
            (Ok(inspected(ServerInspection { has_plain_text: true, ..nothing() })), "in plain text on b."),
            (Ok(inspected(ServerInspection { has_earlier_versions: true, ..nothing() })), "an earlier key on b."),
            (Ok(inspected(ServerInspection { has_next_key: true, ..nothing() })), "not in use yet on b."),
            (
                Ok(inspected(ServerInspection { previous_keys: vec![String::new(); 2], ..nothing() })),
                "keys remain on b.",
            ),
        ] {
            let finding = beside_a_clean_one(other);
            assert!(finding.problems[0].contains(expected) && finding.notes.is_empty(), "{expected}: {finding:?}");
        }
    }

    #[test]
    fn an_unused_key_and_an_old_directory_are_mentioned() {
        assert_eq!(beside_a_clean_one(Ok(clean())).notes, [ENCRYPTED, KEY_BESIDE_STORE]);
        let previous_keys = vec!["old".to_owned()];
        let old_directories = vec!["/data/server-old-1".into()];
        let ClusterFinding { notes, problems } = beside_a_clean_one(Ok(inspected(ServerInspection {
            previous_keys,
            old_directories,
            ..ServerInspection::default()
        })));
        assert!(problems.is_empty(), "{problems:?}");
        assert!(notes[2].contains("earlier key old") && notes[3].contains("/data/server-old-1"), "{notes:?}");
    }
}
