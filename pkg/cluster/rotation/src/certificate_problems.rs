//! Judges the servers' reports on their certificates, for `coracle certificate check` and `coracle status`.

use admin_api::problem::{Problem, area};
use pki::CaRole;

use crate::server::{Certificate, ServerReport};

/// A running server renews its certificates 90 days before they expire, so less than this is a fault.
const SECONDS_MIN: i64 = 30 * 24 * 3600;
const EXPIRING: &str = "CertificateExpiring";
const REPLACE_AUTHORITIES: &str = "Run `coracle certificate rotate-ca` while all machines are on. Pods keep running, but copies \
    of kubeconfigs and users' certificates stop working: `coracle kubeconfig` prints a new one.";
const RENEW: &str = "Run `coracle certificate rotate`; kubeconfigs and tokens stay valid. To learn why the server has not \
    renewed it, read `journalctl --unit=coracle --lines=50`.";

/// `now` is in Unix seconds.
pub fn of(servers: &[(&str, &ServerReport)], now: i64) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut add = |reason, server, message: &str, remedy| {
        problems.push(Problem::new(area::CERTIFICATES, reason, server, message.to_owned(), remedy));
    };
    if servers.iter().any(|(_, server)| server.is_replacing_authorities) {
        add("RotationUnfinished", "", "the CAs are only partly replaced", "`coracle certificate rotate-ca` goes on.");
    }
    if servers.windows(2).any(|pair| pair[0].1.generation != pair[1].1.generation) {
        add("KeysDiffer", "", "the servers have different keys", "Repeat the last command that replaced some.");
    }

    let is_ending = |it: &&Certificate| it.not_after - now < SECONDS_MIN;
    let state = |it: &Certificate| if it.not_after < now { "has expired" } else { "expires soon" };
    // The servers share their CAs, and new ones bring new certificates.
    let all = servers.iter().flat_map(|(_, server)| &server.certificates);
    if let Some(ca) = all.filter(is_ending).find(|it| CaRole::ALL.iter().any(|role| role.name() == it.name)) {
        add(EXPIRING, "", &format!("the certificate {} {}", ca.name, state(ca)), REPLACE_AUTHORITIES);
        return problems;
    }

    for (name, server) in servers {
        for certificate in server.certificates.iter().filter(is_ending) {
            let message = format!("the certificate {} {} on {name}", certificate.name, state(certificate));
            add(EXPIRING, name, &message, RENEW);
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_a_problem_in_its_last_month() {
        let server = |name: &str| ServerReport {
            certificates: vec![Certificate { name: name.to_owned(), not_after: SECONDS_MIN }],
            ..ServerReport::default()
        };
        assert_eq!(of(&[("a", &server("serving"))], 0), []);
        assert_eq!(of(&[("a", &server("serving"))], 1)[0].message, "the certificate serving expires soon on a");

        let shared = of(&[("a", &server("server-ca")), ("b", &server("server-ca"))], 1);
        assert!(matches!(&shared[..], [it] if it.subject.is_empty() && it.remedy == REPLACE_AUTHORITIES), "{shared:?}");
    }
}
