//! Turns all observations into one verdict for each machine. One fault is seen by many checks, and only the remedy of the
//! deepest one helps.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use admin_api::problem::{CUT_OFF, Problem, WRONG_CLOCK, area};
use failover::node_faults as faults;
use serde::Serialize;

/// The deepest comes first: each can bring about later ones.
const CAUSES: &[&str] = &[
    "ServerFailed",
    CUT_OFF,
    "ServerOutdated",
    faults::DUPLICATE_MACHINE,
    "AuditLogFailing",
    "ServerPortClosed",
    "ServerSilent",
    "StoreFailing",
    "AddressChanged",
    "NoLeader",
    "SettingsUnusable",
    "ServerNotReady",
    "Away",
    "NoHeartbeat",
    "Suspected",
    faults::DISK_UNWRITABLE,
    faults::RUNTIME_UNRESPONSIVE,
    faults::ADDRESS_CONFLICT,
    faults::POD_NETWORK_UNAVAILABLE,
    "NetworkUnavailable",
    "RuntimeNotStarting",
    "NotReady",
    "DiskPressure",
    "MemoryPressure",
    "PIDPressure",
    faults::LINK_LOSES_PACKETS,
    faults::POD_NETWORK_UNREACHABLE,
    faults::PODS_UNREACHABLE,
    faults::SERVICE_PROXY_UNAVAILABLE,
    faults::DNS_UNAVAILABLE,
    faults::PODS_CANNOT_REACH_OUTSIDE,
    faults::PODS_CANNOT_START,
];
/// These explain little, or harm least. Reasons in neither list rank between the two.
const SYMPTOMS: &[&str] = &[
    "IngressUnreachable",
    "VirtualIPUnreachable",
    faults::PEERS_UNREACHABLE,
    faults::PODS_CANNOT_REACH_SERVICES,
    faults::DNS_STAND_INS_UNREACHABLE,
    faults::KUBELET_UNREACHABLE,
    WRONG_CLOCK,
    "BackupFailing",
    "CertificateExpiring",
    "ManifestFailed",
    "SettingsDiffer",
    "ServerUnreachable",
    "NotChecked",
    "UnwantedVote",
];
/// A node reports these about the way to others, so the fault can be at either end.
const ABOUT_PEERS: [&str; 2] = [faults::PEERS_UNREACHABLE, faults::DNS_STAND_INS_UNREACHABLE];
const ABSENCES: [&str; 5] = [CUT_OFF, "ServerSilent", "Away", "NoHeartbeat", "Suspected"];

#[derive(Debug, Serialize)]
pub struct Verdict {
    #[serde(flatten)]
    pub cause: Problem,
    pub evidence: Vec<Problem>,
}

impl Verdict {
    /// For programs that read only the message.
    #[must_use]
    pub fn with_full_message(mut self) -> Self {
        for seen in &self.evidence {
            self.cause.message.push_str("; ");
            self.cause.message.push_str(&seen.message);
        }
        self
    }
}

/// Keeps the order of the list. A problem of an object or of the whole cluster is a verdict of its own.
pub fn verdicts(problems: &[Problem]) -> Vec<Verdict> {
    let suspects = suspects(problems);
    let lacks_leader = problems.iter().any(|problem| problem.reason == "NoLeader");
    let mut seen = HashSet::new();
    let mut groups: Vec<(&str, Vec<Problem>)> = Vec::new();
    let mut positions = HashMap::new();

    for problem in problems.iter().filter(|problem| seen.insert((&problem.subject, &problem.message))) {
        let owner =
            if lacks_leader && follows_from_no_leader(problem) { Some("") } else { machine(problem, &suspects) };
        let position = owner.map_or(groups.len(), |owner| *positions.entry(owner).or_insert(groups.len()));
        if position == groups.len() {
            groups.push((owner.unwrap_or(&problem.subject), Vec::new()));
        }
        groups[position].1.push(problem.clone());
    }
    groups.into_iter().filter_map(|(subject, group)| conclude(subject, group)).collect()
}

fn conclude(subject: &str, mut evidence: Vec<Problem>) -> Option<Verdict> {
    let fails_status = evidence.iter().any(|problem| problem.fails_status);
    let (deepest, _) = evidence.iter().enumerate().min_by_key(|(_, it)| (rank(&it.reason), it.subject != subject))?;
    let mut cause = Problem { subject: subject.to_owned(), fails_status, ..evidence.remove(deepest) };
    if ABSENCES.contains(&&*cause.reason) && evidence.iter().any(|seen| is_narrow_path_to(subject, seen)) {
        cause.message.push_str(", but small packets reach it: its link drops large ones");
        cause.remedy = format!(
            "Give the switch port or the tunnel of {subject} the MTU that `ip link` shows there, or lower the MTU of that \
             interface. It then catches up by itself, and nothing is lost."
        );
    }
    Some(Verdict { cause, evidence })
}

/// Such a machine runs, but its own connections hang at their first large packet. A smaller `pod-mtu` does not help them.
fn is_narrow_path_to(machine: &str, problem: &Problem) -> bool {
    problem.reason == faults::POD_MTU_TOO_LARGE && peers_in(problem) == [machine]
}

fn rank(reason: &str) -> usize {
    let among = |reasons: &[&str]| reasons.iter().position(|known| *known == reason);
    among(CAUSES).unwrap_or_else(|| CAUSES.len() + among(SYMPTOMS).map_or(0, |position| position + 1))
}

fn follows_from_no_leader(problem: &Problem) -> bool {
    matches!((&*problem.reason, &*problem.subject), ("NoLeader" | "ServerNotReady", _) | ("NotChecked", ""))
}

/// How much speaks against one end of a broken path. The fields are in the order of their weight.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Suspicion {
    is_absent: bool,
    broken_paths: usize,
    has_network_fault: bool,
    complaints: usize,
}

fn suspects(problems: &[Problem]) -> HashMap<&str, Suspicion> {
    let mut all: HashMap<&str, Suspicion> = HashMap::new();
    for problem in problems {
        let peers = peers_in(problem);
        let own = all.entry(&problem.subject).or_default();
        own.is_absent |= ABSENCES.contains(&&*problem.reason);
        own.has_network_fault |= peers.is_empty() && problem.area == area::NETWORK;
        own.broken_paths += peers.len();

        for peer in peers {
            let other = all.entry(peer).or_default();
            other.broken_paths += 1;
            other.complaints += 1;
        }
    }
    all
}

/// Nodes of all versions write each peer as `NAME (ADDRESS)`.
fn peers_in(problem: &Problem) -> Vec<&str> {
    if problem.reason == faults::POD_MTU_TOO_LARGE {
        // This one has "… pass to NAME and back".
        return Vec::from_iter(problem.message.split_once(" and back").and_then(|(start, _)| start.rsplit(' ').next()));
    }
    if !ABOUT_PEERS.contains(&&*problem.reason) {
        return Vec::new();
    }
    let message = &problem.message;
    message.match_indices(" (").filter_map(|(end, _)| message[..end].rsplit(' ').next()).collect()
}

/// The machine that is most likely at fault.
fn machine<'a>(problem: &'a Problem, suspects: &HashMap<&str, Suspicion>) -> Option<&'a str> {
    if problem.subject.is_empty() || problem.subject.contains('/') {
        return None;
    }
    let ends = peers_in(problem).into_iter().chain([&*problem.subject]);
    ends.max_by_key(|name| (suspects.get(*name), Reverse(*name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line is `SUBJECT:REASON`, and then the rest of the message. Returns the same with the amount of evidence.
    fn judge(lines: &[&str]) -> Vec<String> {
        let problem = |line: &&str| {
            let (subject, reason) = line.split(' ').next().unwrap().split_once(':').unwrap();
            Problem::new(area::NODES, reason, subject, (*line).to_owned(), "")
        };
        let describe = |it: &Verdict| format!("{}:{}+{}", it.cause.subject, it.cause.reason, it.evidence.len());
        verdicts(&Vec::from_iter(lines.iter().map(problem))).iter().map(describe).collect()
    }

    #[test]
    fn a_lost_server_is_one_problem_in_any_order() {
        let mut lines = ["b:ServerSilent", "b:ServerUnreachable", "b:Suspected", "a:PeersUnreachable from b (vxlan)"];
        for _ in 0..lines.len() {
            lines.rotate_left(1);
            assert_eq!(judge(&lines), ["b:ServerSilent+3"]);
        }
    }

    #[test]
    fn the_survivor_of_a_lost_quorum_is_not_blamed() {
        let lines = [":NoLeader", "a:ServerNotReady", "b:ServerSilent", "c:ServerSilent", ":NotChecked"];
        assert_eq!(judge(&lines), [":NoLeader+2", "b:ServerSilent+0", "c:ServerSilent+0"]);
    }

    #[test]
    fn broken_paths_point_at_their_common_end() {
        let inbound = ["a:PeersUnreachable from c (x)", "b:PeersUnreachable from c (x)"];
        assert_eq!(judge(&inbound), ["c:PeersUnreachable+1"]);
        assert_eq!(judge(&["c:PeersUnreachable from a (x, y), b (x, y)"]), ["c:PeersUnreachable+0"]);
        let mutual = ["b:PeersUnreachable from a (x)", "a:PeersUnreachable from b (x)"];
        assert_eq!(judge(&mutual), ["a:PeersUnreachable+1"]);
    }

    #[test]
    fn narrow_paths_point_at_their_common_end() {
        let lines =
            ["a:PodMTUTooLarge to c and back", "b:PodMTUTooLarge to c and back", "c:PodMTUTooLarge to a and back"];
        assert_eq!(judge(&lines), ["c:PodMTUTooLarge+2"]);
    }

    #[test]
    fn a_silent_machine_that_answers_small_packets_needs_no_restart() {
        let problem =
            |subject, reason, message: &str| Problem::new("", reason, subject, message.to_owned(), "Restart it.");
        let found = verdicts(&[
            problem("c", "ServerSilent", "c: does not answer"),
            problem("a", faults::POD_MTU_TOO_LARGE, "only small packets pass to c and back"),
        ]);
        assert!(matches!(&found[..], [it] if it.cause.remedy.contains("the tunnel of c the MTU")), "{found:?}");
    }

    #[test]
    fn an_unknown_reason_ranks_between_causes_and_symptoms() {
        assert_eq!(judge(&["a:NotChecked", "a:New", "b:New", "b:DiskUnwritable"]), ["a:New+1", "b:DiskUnwritable+1"]);
    }

    #[test]
    fn other_problems_stay_apart_and_come_once() {
        assert_eq!(judge(&[":A", ":B", ":A", "n/x:A", "n/x:B"]), [":A+0", ":B+0", "n/x:A+0", "n/x:B+0"]);
    }

    #[test]
    fn evidence_keeps_its_text_and_its_exit_code() {
        let problem = |reason: &str| Problem::new(area::NODES, reason, "a", reason.to_owned(), reason);
        let all = [problem("BackupFailing").failing_status(), problem("DiskUnwritable")];
        let Problem { message, remedy, fails_status, .. } = verdicts(&all).remove(0).with_full_message().cause;
        assert_eq!((&*message, &*remedy, fails_status), ("DiskUnwritable; BackupFailing", "DiskUnwritable", true));
    }
}
