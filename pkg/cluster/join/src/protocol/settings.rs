//! Settings that all servers of a cluster must share.

use std::collections::BTreeMap;

/// The values, by flag.
pub type SharedSettings = BTreeMap<String, String>;

/// Describes each setting that differs, for the user who starts the joining server.
pub fn differences(cluster: &SharedSettings, joining: &SharedSettings) -> Vec<String> {
    let differing = cluster.iter().filter(|(flag, value)| joining.get(*flag) != Some(value));
    let describe = |(flag, value): (&String, &String)| match joining.get(flag) {
        Some(other) => format!("{flag} is {other}, the cluster has {value}"),
        None => format!("the joining server does not know {flag}, the cluster has {value}"),
    };
    differing.map(describe).collect()
}

/// Describes what is wrong with the joining server's `--agent-token`, given the hashes of both. A server without one
/// uses the cluster's.
pub fn agent_token_difference(cluster: Option<&str>, joining: Option<&str>) -> Option<String> {
    match (cluster, joining?) {
        (Some(cluster), joining) if cluster == joining => None,
        (Some(_), _) => Some("--agent-token is not the cluster's: leave it out, or give the same".to_owned()),
        (None, _) => {
            Some("--agent-token is set, but the cluster has none: set it on the other servers first".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_difference_is_named() {
        let settings = |pairs: &[(&str, &str)]| -> SharedSettings {
            pairs.iter().map(|(flag, value)| ((*flag).to_owned(), (*value).to_owned())).collect()
        };
        let cluster = settings(&[("--cluster-cidr", "10.42.0.0/16"), ("--cluster-domain", "a.b")]);
        assert_eq!(differences(&cluster, &cluster), Vec::<String>::new());
        assert_eq!(
            differences(&cluster, &settings(&[("--cluster-cidr", "10.52.0.0/16")])),
            [
                "--cluster-cidr is 10.52.0.0/16, the cluster has 10.42.0.0/16",
                "the joining server does not know --cluster-domain, the cluster has a.b",
            ]
        );
    }

    #[test]
    fn a_joining_server_has_no_agent_token_of_its_own() {
        for (cluster, joining, expected) in [
            (None, None, None),
            (Some("a"), None, None),
            (Some("a"), Some("a"), None),
            (Some("a"), Some("b"), Some("not the cluster's")),
            (None, Some("b"), Some("the cluster has none")),
        ] {
            let difference = agent_token_difference(cluster, joining);
            assert_eq!(difference.is_some(), expected.is_some(), "{cluster:?} {joining:?}");
            let text = difference.unwrap_or_default();
            assert!(text.contains(expected.unwrap_or_default()), "{text}");
        }
    }
}
