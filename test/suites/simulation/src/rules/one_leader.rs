//! The scheduler and the controllers of a server begin no write after another server has taken their Lease.

use std::collections::HashMap;
use std::time::Duration;

use crate::history::{AuditedRequest, Happening, Record};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
/// As in Kubernetes, a leader that was frozen may act until it has looked at its clock.
const WAKING: Duration = Duration::from_secs(1);

fn lease_of(request: &AuditedRequest) -> &'static str {
    if request.user == "system:kube-scheduler" { "kube-scheduler" } else { "kube-controller-manager" }
}

pub fn violations(records: &[Record]) -> Vec<String> {
    let mut begun = HashMap::new();
    // By Lease: when the newest successful write to it began, and on which server. An answer may come late.
    let mut holders: HashMap<&str, (Duration, &String)> = HashMap::new();
    let mut woken = HashMap::new();
    let mut found = Vec::new();
    for Record { at, machine, what } in records {
        match what {
            Happening::Paused => drop(woken.insert(machine, Duration::MAX)),
            Happening::Resumed => drop(woken.insert(machine, *at + WAKING)),
            Happening::Request(request) if request.path.starts_with(LEASES) => {
                let write = (*begun.entry(&request.id).or_insert(*at), machine);
                if matches!(request.code, Some(200 | 201)) {
                    let holder = holders.entry(lease_of(request)).or_insert(write);
                    *holder = write.max(*holder);
                }
            }
            Happening::Request(request @ AuditedRequest { code: None, user, verb, path, .. }) => {
                let other =
                    holders.get(lease_of(request)).map(|(_, holder)| holder).filter(|holder| **holder != machine);
                if let Some(other) = other.filter(|_| woken.get(machine).is_none_or(|awake| at > awake)) {
                    found.push(format!("{user} on {machine} begins {verb} {path} at {at:.3?}, but {other} leads"));
                }
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(id: &str, path: &str, code: Option<i64>) -> Happening {
        let (user, verb) = ("system:kube-scheduler".to_owned(), "update".to_owned());
        Happening::Request(AuditedRequest { id: id.to_owned(), user, verb, path: path.to_owned(), code })
    }

    #[test]
    fn the_late_answer_to_an_old_renewal_makes_no_leader() {
        let count = |actor, at| {
            violations(&crate::history::records([
                (0, "a", request("1", LEASES, None)),
                (0, "a", Happening::Paused),
                (16, "b", request("2", LEASES, Some(200))),
                (20, "a", Happening::Resumed),
                (20, "a", request("1", LEASES, Some(200))),
                (at, actor, request("3", "/binding", None)),
            ]))
            .len()
        };
        assert_eq!([count("b", 22), count("a", 20), count("a", 22)], [0, 0, 1]);
    }
}
