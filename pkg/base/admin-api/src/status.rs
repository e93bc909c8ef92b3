//! Judges the servers by the leader's view of them and by their own reports.

use std::fmt;

use component_base::manual::ManualPage;
use serde::{Serialize, Serializer};

use crate::problem::{CUT_OFF, Problem, area, failures};
use crate::remedies;
use crate::servers::{ServerList, ServerMember};
use crate::snapshots::{BackupCheck, UNSAFE_RESTORE};
use crate::store::{StoreMember, StoreReport};

/// The output of `coracle status`.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    pub servers: Vec<ServerStatus>,
    /// Whether writes go on if any one server stops.
    pub may_stop_one: bool,
    /// The check of the bucket that the server made for this report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
    /// The released JSON has only the messages of those that fail the command.
    #[serde(serialize_with = "serialize_failures")]
    pub problems: Vec<Problem>,
    /// The server runs on the data of a rehearsal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rehearsal: bool,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerStatus {
    pub name: String,
    /// Its peer address.
    pub address: String,
    pub role: &'static str,
    pub version: Option<String>,
    /// Log entries that the most advanced server has applied and this one has not.
    pub lag: Option<u64>,
    pub ready: bool,
    /// "ready", or why it is not.
    pub state: String,
    /// Whether the other ready voters are a quorum.
    pub may_stop: bool,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum BackupStatus {
    Checked(BackupCheck),
    /// The request for a check failed.
    Unknown {
        problems: Vec<String>,
    },
}

/// A single server may have no name in the store.
pub const UNNAMED: &str = "(this server)";

fn serialize_failures<S: Serializer>(problems: &[Problem], serializer: S) -> Result<S::Ok, S::Error> {
    failures(problems).serialize(serializer)
}

fn server_problem(reason: &str, server: &str, message: String, remedy: &str) -> Problem {
    Problem::new(area::SERVERS, reason, server, message, remedy).failing_status()
}

fn backup_problem(server: &str, message: String) -> Problem {
    Problem::new(area::BACKUPS, "BackupFailing", server, message, &remedies::of_failed_backup()).failing_status()
}

/// Servers send their warnings as plain texts, and all but one are about backups.
fn warning_problem(server: &str, warning: &str) -> Problem {
    let message = format!("{server}: {warning}");
    if warning.starts_with("its address has changed") {
        return server_problem("AddressChanged", server, message, "Start the other servers, and let them reach it.");
    }
    backup_problem(server, message)
}

fn text(value: &str) -> Option<String> {
    (!value.is_empty()).then(|| value.to_owned())
}

fn role_of(member: &ServerMember) -> &'static str {
    match member {
        ServerMember { leader: true, .. } => "leader",
        ServerMember { voter: true, .. } => "voter",
        ServerMember { non_voting: true, .. } => "non-voting",
        _ => "learner",
    }
}

impl ServerStatus {
    fn votes(&self) -> bool {
        matches!(self.role, "leader" | "voter")
    }

    fn problem(&self, group: &ServerList, store: &StoreReport) -> Problem {
        use remedies::{LOST_MACHINE, NEW_ADDRESSES, READ_LOG, START};

        // A single server may have no name in the store.
        let member = store.members.iter().find(|member| member.name == self.name || member.name.is_empty());
        let (reason, remedy) = match member.and_then(StoreMember::statistics) {
            None if group.has_leader() => ("ServerSilent", [START, LOST_MACHINE, NEW_ADDRESSES].join(" ")),
            None => ("ServerSilent", [START, NEW_ADDRESSES].join(" ")),
            Some(own) if store.problem_of(&self.name, own).is_some() => {
                ("StoreFailing", remedies::of_store(&self.name, own, group, store))
            }
            Some(_) => ("ServerNotReady", READ_LOG.to_owned()),
        };
        let message = format!("{}: {}", self.name, self.state);
        server_problem(reason, &self.name, message, &remedy.replace("NAME", &self.name))
    }

    /// `doubt` is why the server may be unready although its own report is fine.
    fn new(member: &ServerMember, store: &StoreReport, doubt: Option<&str>) -> Self {
        let own = store.members.iter().find(|own| own.name == member.name).and_then(StoreMember::statistics);
        let newest = store.members.iter().filter_map(StoreMember::statistics).map(|other| other.applied).max();
        let fault = match (own, member.silent_millis) {
            (None, Some(silent @ 1000..)) => Some(format!("silent for {} s", silent / 1000)),
            (None, _) => Some("does not answer".to_owned()),
            (Some(own), _) => {
                store.problem_of(&member.name, own).or_else(|| text(own.unready.as_ref()?)).or(doubt.map(str::to_owned))
            }
        };
        Self {
            name: text(&member.name).unwrap_or_else(|| UNNAMED.to_owned()),
            address: text(&member.address).unwrap_or_else(|| "-".to_owned()),
            role: role_of(member),
            version: own.and_then(|own| text(&own.version)),
            lag: newest.zip(own).map(|(newest, own)| newest - own.applied),
            ready: fault.is_none(),
            state: fault.unwrap_or_else(|| "ready".to_owned()),
            may_stop: false,
        }
    }
}

fn no_leader(group: &ServerList, store: &StoreReport) -> Problem {
    let message = match group.quorum() {
        1 => "there is no leader: nothing can be written until the voting server is back".to_owned(),
        quorum => format!("there is no leader: nothing can be written until {quorum} servers work together"),
    };
    let report_of = |member: &ServerMember| store.members.iter().find(|it| it.name == member.name)?.statistics();
    let silent = group.members.iter().filter(|member| member.voter && report_of(member).is_none()).count();
    let own = group.members.iter().find(|member| member.id == group.answered_by).and_then(report_of);
    let is_sound = own.is_some_and(|own| own.problem.is_none() && own.disk_problem.is_none());
    server_problem(
        "NoLeader",
        "",
        message,
        &remedies::without_leader(is_sound && (1..group.quorum()).contains(&silent)),
    )
}

/// Puts the warnings of the server that responds before the problems of the servers. Most warnings repeat one of those.
fn with_store_warnings(mut of_servers: Vec<Problem>, group: &ServerList, store: &StoreReport) -> Vec<Problem> {
    let reports = || store.members.iter().filter_map(StoreMember::statistics);
    let mut problems = Vec::new();
    for warning in &group.warnings {
        let problem = match reports().find(|own| own.full).filter(|_| warning.starts_with("the store is full")) {
            Some(full) => {
                // The quota is the cluster's, so no single server is at fault.
                let remedy = remedies::of_full_store(full.quota_bytes, full.limited_by_memory);
                of_servers.retain(|problem| problem.remedy != remedy);
                server_problem("StoreFailing", "", warning.clone(), &remedy)
            }
            None => match of_servers.iter().find(|problem| is_about_state(problem, store)) {
                Some(same) => Problem { message: warning.clone(), ..same.clone() },
                None => server_problem("StoreFailing", "", warning.clone(), &remedies::of_store_warning()),
            },
        };
        problems.push(problem);
    }
    problems.append(&mut of_servers);
    problems
}

/// Whether the problem is that of a server whose state is wrong.
fn is_about_state(problem: &Problem, store: &StoreReport) -> bool {
    let own = store.members.iter().find(|member| member.name == problem.subject).and_then(StoreMember::statistics);
    problem.reason == "StoreFailing"
        && (store.differing.contains(&problem.subject) || own.is_some_and(|own| own.problem.is_some()))
}

impl ClusterStatus {
    /// `group` and `store` are the answers of one server, and `ready` is the result of its `/readyz`.
    pub fn new(group: &ServerList, store: &StoreReport, ready: bool) -> Self {
        let (quorum, has_leader) = (group.quorum(), group.has_leader());
        let doubt = |member: &ServerMember| match () {
            () if !has_leader => Some("waits for a majority"),
            () if role_of(member) == "learner" => Some("is joining"),
            () if !member.reachable => Some("does not answer the leader"),
            () if member.id == group.answered_by && !ready => Some("fails /readyz"),
            () => None,
        };
        let mut servers: Vec<_> =
            group.members.iter().map(|member| ServerStatus::new(member, store, doubt(member))).collect();
        let serving = servers.iter().filter(|server| server.ready && server.votes()).count();
        for server in &mut servers {
            server.may_stop = serving - usize::from(server.ready && server.votes()) >= quorum;
        }

        let of_servers = servers.iter().filter(|server| !server.ready).map(|server| server.problem(group, store));
        let mut problems = with_store_warnings(of_servers.collect(), group, store);
        if !has_leader {
            problems.insert(0, no_leader(group, store));
        }
        for member in &store.members {
            let warnings = member.statistics().into_iter().flat_map(|own| &own.warnings);
            problems.extend(warnings.map(|warning| warning_problem(&member.name, warning)));
        }
        Self { servers, may_stop_one: serving > quorum, backups: None, problems, rehearsal: group.rehearsal }
    }

    /// Adds a check of the bucket, which replaces the leader's older one.
    pub fn with_backups(mut self, backups: Option<BackupStatus>) -> Self {
        let found = match &backups {
            Some(BackupStatus::Checked(check)) => {
                self.problems.retain(|problem| !problem.message.contains(UNSAFE_RESTORE));
                check.problems.clone()
            }
            Some(BackupStatus::Unknown { problems }) => problems.clone(),
            None => Vec::new(),
        };
        self.problems.extend(found.into_iter().map(|message| backup_problem("", message)));
        Self { backups, ..self }
    }

    pub fn server(&self, name: &str) -> Option<&ServerStatus> {
        self.servers.iter().find(|server| server.name == name)
    }

    /// Why writes may pause if this server stops; without a name, if any one server does.
    pub fn why_writes_would_pause(&self, name: Option<&str>) -> Option<String> {
        let Some(name) = name else {
            return (!self.may_stop_one).then(|| "writes would pause if a ready voter stopped".to_owned());
        };
        match self.server(name) {
            Some(server) => (!server.may_stop).then(|| format!("writes would pause without {name}")),
            None => Some(format!("the cluster has no server {name:?}")),
        }
    }

    /// Why a server must not stop now. Fewer than three voters cannot spare any, so there all must be ready instead.
    pub fn objection(&self, name: &str) -> Option<String> {
        let unready = self.servers.iter().filter(|other| !other.ready && other.name != name);
        let unready: Vec<String> = unready.map(|other| format!("{} {}", other.name, other.state)).collect();
        let may_stop = self.server(name).is_some_and(|server| server.may_stop);
        (!may_stop && !unready.is_empty()).then(|| format!("the cluster cannot spare it: {}", unready.join(", ")))
    }
}

impl fmt::Display for ClusterStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<24} {:<24} {:<10} {:<28} {:>6}  STATE", "NAME", "ADDRESS", "ROLE", "VERSION", "LAG")?;
        for ServerStatus { name, address, role, version, lag, state, .. } in &self.servers {
            let version = version.as_deref().unwrap_or("-");
            let lag = lag.map_or("-".to_owned(), |lag| lag.to_string());
            writeln!(f, "{name:<24} {address:<24} {role:<10} {version:<28} {lag:>6}  {state}")?;
        }
        let spare: Vec<_> = self.servers.iter().filter(|server| server.may_stop).map(|server| &*server.name).collect();
        match (self.may_stop_one, spare.is_empty()) {
            (true, _) => writeln!(f, "Any one server may be stopped.")?,
            (false, false) => {
                writeln!(f, "Only {} may be stopped: the API needs every other server.", spare.join(", "))?
            }
            (false, true) => writeln!(f, "No server can be spared: writes need a quorum.")?,
        }
        let voters = self.servers.iter().filter(|server| server.votes()).count();
        if voters > 0 && voters % 2 == 0 {
            let advice = match voters {
                2 => {
                    &format!("Add a third, or give one `non-voting: true`: see {}.", ManualPage("docs/two-machines.md"))
                }
                _ => "An odd number is better.",
            };
            writeln!(f, "{voters} servers vote: that is no safer than {}. {advice}", voters - 1)?;
        }
        if voters == 1
            && self.problems.iter().all(|problem| problem.reason != CUT_OFF)
            && let Some(voter) = self.servers.iter().find(|server| server.votes())
            && let Some(second) = self.servers.iter().find(|server| server.role == "non-voting")
        {
            writeln!(f, "If {} is lost, run `coracle server --cluster-reset` on {}.", voter.name, second.name)?;
        }
        if self.rehearsal {
            writeln!(f, "This cluster is a rehearsal: it makes no backups, and only reads the bucket.")?;
        }
        if let Some(BackupStatus::Checked(BackupCheck { location, restores_to: Some(time), .. })) = &self.backups {
            writeln!(f, "The backups in {location} reach {time}; their sizes and checksums were checked just now.")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde_json::{Value, json};

    use super::*;

    fn status(group: &Value, store: &Value, ready: bool) -> ClusterStatus {
        ClusterStatus::new(&ServerList::deserialize(group).unwrap(), &StoreReport::deserialize(store).unwrap(), ready)
    }

    /// What one of these servers says about them while all are healthy.
    fn answers(names: &[&str]) -> (Value, Value) {
        let member = |name: &&str| {
            let id = name.as_bytes()[0];
            json!({ "id": id, "name": name, "voter": true, "leader": *name == "a", "reachable": true })
        };
        let own = |name: &&str| json!({ "name": name, "reachable": true, "applied": 20, "revision": 9 });
        (
            json!({ "members": Value::from_iter(names.iter().map(member)), "answeredBy": b'a' }),
            json!({ "members": Value::from_iter(names.iter().map(own)), "revision": 9 }),
        )
    }

    #[test]
    fn healthy_servers_are_no_problem() {
        for (names, may_stop) in [(&["a"][..], false), (&["a", "b"], false), (&["a", "b", "c"], true)] {
            let (group, store) = answers(names);
            let report = status(&group, &store, true);
            assert!(report.problems.is_empty() && report.may_stop_one == may_stop, "{report}");
            for name in [None, Some("a")] {
                assert_eq!(report.why_writes_would_pause(name).is_none(), may_stop);
            }
            assert!(report.why_writes_would_pause(Some("unknown")).is_some());
            assert_eq!(failures(&status(&group, &store, false).problems), ["a: fails /readyz"]);
        }
    }

    #[test]
    fn a_follower_that_answers_heartbeats_need_not_be_ready() {
        for (field, value, expected) in [
            ("revision", json!(3), "b: does not catch up"),
            ("unready", json!("is starting"), "b: is starting"),
            ("diskProblem", json!("full"), "b: its disk refuses writes: full"),
            ("reachable", json!(false), "b: does not answer"),
        ] {
            let (group, mut store) = answers(&["a", "b", "c"]);
            store["members"][1][field] = value;
            store["members"][1]["applied"] = json!(14);
            let report = status(&group, &store, true);
            assert_eq!(failures(&report.problems), [expected]);
            assert_eq!(report.servers[1].lag, (field != "reachable").then_some(6));
            assert_eq!(report.problems[0].remedy.contains("coracle reconnect"), field == "reachable");
            assert!(report.to_string().contains("Only b may be stopped"), "{report}");
        }
    }

    #[test]
    fn a_new_check_of_the_bucket_replaces_the_leaders_last_one() {
        let (group, mut store) = answers(&["a"]);
        store["members"][0]["warnings"] = json!([format!("{UNSAFE_RESTORE}it was empty")]);
        let problems = |check| {
            let check: Option<BackupCheck> = serde_json::from_value(check).unwrap();
            status(&group, &store, true).with_backups(check.map(BackupStatus::Checked)).problems
        };
        assert!(problems(Value::Null)[0].message.ends_with("it was empty"));
        assert!(problems(json!({ "checkedAt": "now", "problems": [] })).is_empty());
        assert_eq!(
            failures(&problems(json!({ "checkedAt": "now", "problems": ["it is damaged"] }))),
            ["it is damaged"]
        );
    }

    #[test]
    fn a_leader_without_a_quorum_is_none() {
        let (mut group, store) = answers(&["a", "b"]);
        group["members"][1]["reachable"] = json!(false);
        assert!(status(&group, &store, false).problems[0].message.starts_with("there is no leader"));
    }

    #[test]
    fn without_a_leader_no_remedy_needs_the_api() {
        let (mut group, mut store) = answers(&["a", "b"]);
        (group["members"][1]["reachable"], store["members"][1]["reachable"]) = (json!(false), json!(false));
        let report = status(&group, &store, false);

        let remedies = String::from_iter(report.problems.iter().map(|problem| &*problem.remedy));
        assert!(remedies.contains("--cluster-reset") && remedies.contains("coracle reconnect"), "{remedies}");
        assert!(!remedies.contains("machine remove") && !remedies.contains("coracle recover"), "{remedies}");
    }

    #[test]
    fn no_reset_is_advised_while_the_others_may_have_a_quorum() {
        let (mut group, mut store) = answers(&["a", "b", "c"]);
        for other in [1, 2] {
            (group["members"][other]["reachable"], store["members"][other]["reachable"]) = (json!(false), json!(false));
        }
        let problems = status(&group, &store, false).problems;
        assert!(
            problems[0].reason == "NoLeader" && problems.iter().all(|it| !it.remedy.contains("reset")),
            "{problems:?}"
        );
    }

    #[test]
    fn a_fault_of_the_store_has_one_subject_and_its_own_remedy() {
        let found = |change: fn(&mut Value), warnings: &[&str]| {
            let (mut group, mut store) = answers(&["a", "b", "c"]);
            (group["warnings"], group["apiPort"]) = (json!(warnings), json!(6443));
            group["members"][0]["address"] = json!("192.0.2.1:2380");
            change(&mut store);
            let mut all =
                Vec::from_iter(status(&group, &store, true).problems.into_iter().map(|it| (it.subject, it.remedy)));
            all.dedup();
            assert_eq!(all.len(), 1, "{all:?}");
            format!("{}: {}", all[0].0, all[0].1)
        };

        let differs = found(|store| store["differing"] = json!(["b"]), &["the state of b differs"]);
        assert!(
            differs.starts_with("b: Run `coracle machine rejoin --server https://192.0.2.1:6443` on b"),
            "{differs}"
        );
        let read_only = found(|store| store["members"][2]["diskProblem"] = json!("Read-only file system"), &[]);
        assert!(read_only.starts_with("c: `dmesg` on c"), "{read_only}");
        let no_space = found(|store| store["members"][2]["diskProblem"] = json!("No space left on device"), &[]);
        assert!(no_space.starts_with("c: Free space on c"), "{no_space}");

        let fill = |store: &mut Value| {
            for own in store["members"].as_array_mut().unwrap() {
                (own["full"], own["quotaBytes"]) = (json!(true), json!(12 << 20));
            }
        };
        let full = found(fill, &["the store is full (--store-quota)"]);
        assert!(full.starts_with(": Run `coracle settings set store-quota=24Mi`"), "{full}");
    }

    #[test]
    fn a_server_without_a_vote_does_not_count_and_a_warning_is_a_problem() {
        let (mut group, mut store) = answers(&["a", "b", "c"]);
        (group["members"][2]["voter"], group["members"][2]["nonVoting"]) = (json!(false), json!(true));
        store["members"][1]["warnings"] = json!(["the upload failed"]);
        let report = status(&group, &store, true);
        assert_eq!(failures(&report.problems), ["b: the upload failed"]);
        assert!(report.to_string().contains("Only c may be stopped") && report.servers[1].ready, "{report}");
    }

    #[test]
    fn a_server_stops_only_if_the_others_can_go_on() {
        let server = |name: &str, ready, may_stop| ServerStatus {
            name: name.to_owned(),
            ready,
            state: "does not answer".to_owned(),
            may_stop,
            ..ServerStatus::default()
        };
        let status = ClusterStatus {
            servers: vec![server("a", true, false), server("b", true, false), server("c", false, true)],
            ..ClusterStatus::default()
        };
        assert_eq!(status.objection("a").as_deref(), Some("the cluster cannot spare it: c does not answer"));
        assert_eq!(status.objection("c"), None);
        assert_eq!(
            ClusterStatus { servers: vec![server("a", true, false)], ..ClusterStatus::default() }.objection("a"),
            None
        );
    }
}
