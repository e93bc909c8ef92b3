//! Corrects the problems for the standpoint of the server that has collected them.
//!
//! To a server that is cut off, all others seem to be down. It must not blame them, nor advise anything that would split
//! the cluster.

use admin_api::problem::{CUT_OFF, Problem, area};
use admin_api::remedies::{NEW_ADDRESSES, of_lost_quorum};
use admin_api::servers::{LinkFault, ServerList, ServerMember};

const NO_LEADER: &str = "NoLeader";
const NOT_CHECKED: &str = "NotChecked";
/// The reasons that only say that a machine does not answer.
const SILENCES: [&str; 4] = ["ServerSilent", "ServerUnreachable", "NoHeartbeat", "Suspected"];

pub fn correct(problems: &mut Vec<Problem>, servers: &ServerList) {
    let own = &servers.node_name;
    let is_silent =
        |it: &&ServerMember| problems.iter().any(|seen| seen.subject == it.name && seen.reason == SILENCES[0]);
    let silent = Vec::from_iter(servers.members.iter().filter(is_silent));
    // A machine that refuses a connection is within reach, and is part of no quorum.
    let unseen = Vec::from_iter(silent.iter().filter(|it| it.voter && !it.refuses).map(|it| &*it.name));

    if silent.len() + 1 == servers.members.len()
        && let Some(fault) = own_fault(problems, servers)
    {
        blame_own_link(problems, own, &fault);
    } else if !servers.has_leader() && unseen.len() >= servers.quorum() {
        show_both_readings(problems, own, &unseen);
    } else if servers.has_leader() && problems.iter().any(|it| it.subject == *own && it.fails_status) {
        // The others work, so the checks fail for this server's own fault.
        for problem in problems.iter_mut().filter(|it| it.reason == NOT_CHECKED && it.subject.is_empty()) {
            problem.subject.clone_from(own);
        }
    }
}

fn is_silence(problem: &Problem) -> bool {
    SILENCES.contains(&&*problem.reason)
}

/// The proof that this server is at fault. A cluster of one machine needs no link.
fn own_fault(problems: &[Problem], servers: &ServerList) -> Option<LinkFault> {
    problems.iter().find(|it| is_silence(it) && it.subject != servers.node_name)?;
    servers.link_fault.clone().or_else(|| {
        let closed = problems.iter().find(|it| it.reason == "ServerPortClosed" && it.subject == servers.node_name)?;
        let cause = "it connects to the API of the other servers, but not to their stores".to_owned();
        Some(LinkFault { cause, remedy: closed.remedy.clone() })
    })
}

fn blame_own_link(problems: &mut Vec<Problem>, own: &str, fault: &LinkFault) {
    let follows = |it: &Problem| is_silence(it) || matches!(&*it.reason, NO_LEADER | "ServerNotReady");
    let fails_status = problems.iter().any(|it| follows(it) && it.fails_status);
    problems.retain(|it| !follows(it));

    let needs_network = |it: &Problem| {
        matches!(&*it.area, area::SERVERS | area::NETWORK) || matches!(&*it.reason, NOT_CHECKED | "BackupFailing")
    };
    for problem in problems.iter_mut().filter(|it| needs_network(it) && !it.subject.contains('/')) {
        own.clone_into(&mut problem.subject);
    }

    let message = format!("server {own}: it is cut off from the other machines: {}", fault.cause);
    let remedy = format!("{} The server then catches up by itself, and nothing is lost.", fault.remedy);
    problems.insert(0, Problem { fails_status, ..Problem::new(area::SERVERS, CUT_OFF, own, message, &remedy) });
}

fn show_both_readings(problems: &mut Vec<Problem>, own: &str, unseen: &[&str]) {
    problems.retain(|it| !(is_silence(it) && unseen.contains(&&*it.subject)));

    let others = unseen.join(" or ");
    for problem in problems.iter_mut().filter(|it| it.reason == NO_LEADER) {
        problem.message = format!(
            "there is no leader that {own} can reach, and no answer from {others}: either {own} is cut off while the \
             cluster works, or the others are down and nothing can be written"
        );
        problem.remedy = format!(
            "Run `coracle status` on {others}. If that shows a leader, repair the network of {own}; \
             `nft list ruleset && ip route && ip neigh` there shows its firewall and its routes. If the others are down, \
             start them. {NEW_ADDRESSES} {}",
            of_lost_quorum()
        );
    }
}

#[cfg(test)]
mod tests {
    use admin_api::status::ClusterStatus;
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::verdicts;

    /// The verdicts of `a`, which hears neither `b` nor `c`. `change` edits its list of servers.
    fn judge(change: impl Fn(&mut Value), more: &[(&str, &str)]) -> Vec<Problem> {
        let member = |id: u64, name| json!({"id": id, "name": name, "voter": true, "reachable": id == 1});
        let members = [member(1, "a"), member(2, "b"), member(3, "c")];
        let mut servers = json!({"members": members, "answeredBy": 1, "nodeName": "a"});
        change(&mut servers);
        let servers: ServerList = from_value(servers).unwrap();

        let store = from_value(json!({"members": servers.members})).unwrap();
        let mut problems = ClusterStatus::new(&servers, &store, false).problems;
        problems.push(Problem::unchecked(area::NODES, "the nodes", "the server is not ready"));
        problems.extend(
            more.iter().map(|(name, reason)| Problem::new(area::NETWORK, reason, name, String::new(), "Open it.")),
        );
        correct(&mut problems, &servers);

        assert!(problems.iter().all(|it| !it.remedy.contains("cluster-reset")), "{problems:?}");
        verdicts(&problems).into_iter().map(|verdict| verdict.cause).collect()
    }

    fn names(problems: &[Problem]) -> Vec<String> {
        assert!(problems.iter().all(|it| it.fails_status), "{problems:?}");
        problems.iter().map(|it| format!("{}:{}", it.subject, it.reason)).collect()
    }

    #[test]
    fn a_server_with_proof_of_its_own_fault_names_only_itself() {
        let unplug =
            |servers: &mut Value| servers["linkFault"] = json!({"cause": "no carrier", "remedy": "Plug it in."});
        assert_eq!(names(&judge(unplug, &[("b", "ServerUnreachable"), ("", "New")])), ["a:ServerCutOff"]);

        let closed = judge(|_| {}, &[("a", "ServerPortClosed")]);
        assert!(names(&closed) == ["a:ServerCutOff"] && closed[0].remedy.starts_with("Open it."), "{closed:?}");
    }

    #[test]
    fn without_proof_it_shows_both_readings() {
        let found = judge(|_| {}, &[("b", "ServerUnreachable")]);
        assert_eq!(names(&found), [":NoLeader"]);
        assert!(found[0].message.contains("either a is cut off") && found[0].remedy.contains("on b or c"), "{found:?}");
    }

    #[test]
    fn a_refused_connection_shows_that_the_others_have_no_quorum() {
        let found = judge(|servers| servers["members"][2]["refuses"] = json!(true), &[]);
        assert_eq!(names(&found), [":NoLeader", "b:ServerSilent", "c:ServerSilent"]);
    }

    #[test]
    fn a_server_that_fails_beside_a_quorum_is_one_problem() {
        let others_work = |servers: &mut Value| {
            servers["members"][1]["leader"] = json!(true);
            (servers["members"][1]["reachable"], servers["members"][2]["reachable"]) = (json!(true), json!(true));
        };
        assert_eq!(names(&judge(others_work, &[])), ["a:ServerNotReady"]);
    }
}
