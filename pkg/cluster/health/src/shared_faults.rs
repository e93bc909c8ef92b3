//! Faults that most nodes report at once. Their cause is then outside of the nodes, as with a router or a DNS server.

use admin_api::problem::Problem;
use failover::node_faults::{PODS_CANNOT_REACH_OUTSIDE, UPSTREAM_DNS_UNAVAILABLE};

const REASONS: [&str; 2] = [PODS_CANNOT_REACH_OUTSIDE, UPSTREAM_DNS_UNAVAILABLE];

/// Replaces equal reports of a majority of the `nodes` by one problem of the cluster. The first node serves as the example.
pub fn merge(problems: &mut Vec<Problem>, nodes: usize) {
    while let Some(first) = find_shared(problems, nodes).cloned() {
        let reports = problems.extract_if(.., |other| is_same_fault(&first, other)).count();
        let message = format!("{reports} of {nodes} nodes have the same fault, such as {}", first.message);
        let remedy = format!("Look first at what these machines share. Otherwise, on each of them: {}", first.remedy);
        problems.push(Problem::new(&first.area, &first.reason, "", message, &remedy));
    }
}

fn find_shared(problems: &[Problem], nodes: usize) -> Option<&Problem> {
    problems.iter().filter(|problem| REASONS.contains(&&*problem.reason)).find(|problem| {
        let reports = problems.iter().filter(|other| is_same_fault(problem, other)).count();
        reports >= 2 && reports * 2 > nodes
    })
}

fn is_same_fault(one: &Problem, other: &Problem) -> bool {
    one.reason == other.reason && cause(one) == cause(other)
}

/// The message after the node's name.
fn cause(problem: &Problem) -> &str {
    problem.message.strip_prefix(&format!("node {}: ", problem.subject)).unwrap_or(&problem.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_several_nodes_with_one_cause_is_not_named() {
        // Each letter is the cause that one node reports.
        for (causes, nodes, expected) in
            [("x", 1, "0"), ("xx", 4, "0,1"), ("xx", 3, ""), ("xxx", 3, ""), ("xyz", 3, "0,1,2"), ("xyy", 3, "0,")]
        {
            let report = |(name, cause): (usize, char)| {
                Problem::new("", REASONS[0], &name.to_string(), format!("node {name}: {cause}"), "")
            };
            let mut problems = Vec::from_iter(causes.chars().enumerate().map(report));
            merge(&mut problems, nodes);
            assert_eq!(Vec::from_iter(problems.iter().map(|it| &*it.subject)).join(","), expected, "{causes}");
            assert!(!problems.is_empty());
        }
    }
}
