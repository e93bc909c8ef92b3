//! The errors of an order, and the hosts that are to blame for them. No I/O.

use std::collections::BTreeMap;

use instant_acme::{Identifier, Problem};

use crate::cause::{Cause, CauseKind, NOT_VALIDATED};
use crate::history::OrderFailure;
use crate::secrets::refusal_text;
use crate::transport::{AskedPauses, TransportError};

#[derive(Debug, thiserror::Error)]
pub enum OrderError {
    #[error("{}", cause_of(.0).text)]
    Account(instant_acme::Error),
    #[error("{}", cause_of(.0).text)]
    Ca(#[from] instant_acme::Error),
    /// With the cause for each host that has failed.
    #[error("{NOT_VALIDATED}")]
    Validation(BTreeMap<String, Cause>),
    #[error("the CA offers no HTTP-01 challenge")]
    NoChallenge,
    #[error("the cluster does not store its order: {}", refusal_text(.0))]
    Store(#[from] kube::Error),
    #[error("the CA's certificate is unreadable, or lacks a host")]
    Unfit,
    #[error("its Ingress has changed during the order")]
    Unwanted,
    #[error("the order took too long")]
    Late,
    #[error(transparent)]
    Trust(pki::Error),
    #[error(transparent)]
    Key(#[from] pki::Error),
}

pub fn cause_of(error: &instant_acme::Error) -> Cause {
    let kind = match error {
        instant_acme::Error::Api(problem) => return Cause::of_problem(problem),
        instant_acme::Error::Other(other) => other.downcast_ref().map_or(CauseKind::Other, TransportError::kind),
        instant_acme::Error::Timeout(_) => CauseKind::BusyCa,
        instant_acme::Error::Json(_) | instant_acme::Error::InvalidUri(_) => CauseKind::UnfitCa,
        _ => CauseKind::Other,
    };
    Cause { kind, text: error.to_string() }
}

impl OrderError {
    fn kind(&self) -> CauseKind {
        match self {
            Self::Account(error) => match cause_of(error).kind {
                CauseKind::Other if matches!(error, instant_acme::Error::Api(_)) => CauseKind::RefusedAccount,
                kind => kind,
            },
            Self::Ca(error) => cause_of(error).kind,
            Self::Validation(_) => CauseKind::Validation,
            Self::NoChallenge | Self::Unfit => CauseKind::UnfitCa,
            Self::Store(_) => CauseKind::Store,
            Self::Unwanted => CauseKind::Outdated,
            Self::Late => CauseKind::BusyCa,
            Self::Trust(_) => CauseKind::UnreachableCa,
            Self::Key(_) => CauseKind::Other,
        }
    }

    /// Whether the CA has said that it does not hand out an order or its certificate. Silence proves nothing.
    pub fn is_final(&self) -> bool {
        match self {
            Self::Unfit => true,
            Self::Ca(instant_acme::Error::Api(_)) => !self.kind().may_pass(),
            Self::Ca(instant_acme::Error::Other(other)) => {
                matches!(other.downcast_ref(), Some(TransportError::Status(_, status)) if matches!(status.as_u16(), 404 | 410))
            }
            _ => false,
        }
    }

    /// A failure that names no host is that of all.
    pub fn blame(&self, hosts: &[String], pauses: AskedPauses) -> OrderFailure {
        let mut causes: BTreeMap<_, _> =
            hosts.iter().filter_map(|host| Some((host.clone(), self.own_cause(host)?))).collect();
        if causes.is_empty() {
            let cause = Cause { kind: self.kind(), text: self.to_string() };
            causes.extend(hosts.iter().map(|host| (host.clone(), cause.clone())));
        }

        // Most limits concern one name or domain, and one namespace must not pause the others with those.
        let is_before_order = matches!(self, Self::Account(_) | Self::Trust(_));
        let pauses_all = pauses.is_unavailable || is_before_order;
        OrderFailure { causes, retry_at: pauses.retry_at, pauses_all, is_before_order }
    }

    fn own_cause(&self, host: &str) -> Option<Cause> {
        match self {
            Self::Validation(causes) => causes.get(host).cloned(),
            Self::Ca(instant_acme::Error::Api(problem)) => find_mention(problem, host),
            _ => None,
        }
    }
}

/// CAs name a refused host in a subproblem, or only in the text.
fn find_mention(problem: &Problem, host: &str) -> Option<Cause> {
    let identifier = Identifier::Dns(host.to_owned());
    if let Some(own) = problem.subproblems.iter().find(|part| part.identifier.as_ref() == Some(&identifier)) {
        let detail = own.detail.clone().or_else(|| problem.detail.clone());
        // Let's Encrypt has the telling type in either place.
        let of_part = Cause::of_problem(&Problem { r#type: own.r#type.clone(), detail, ..problem.clone() });
        let kind = if of_part.kind == CauseKind::Other { Cause::of_problem(problem).kind } else { of_part.kind };
        return Some(Cause { kind, ..of_part });
    }

    let text = problem.detail.as_deref()?;
    let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '.' | '-'));
    words.any(|word| word.trim_end_matches('.') == host).then(|| Cause::of_problem(problem))
}

#[cfg(test)]
mod tests {
    use http::{StatusCode, Uri};
    use serde_json::{Value, from_value, json};

    use super::*;

    fn refusal(problem: Value) -> OrderError {
        OrderError::Ca(instant_acme::Error::Api(from_value(problem).unwrap()))
    }

    fn failed(error: TransportError) -> OrderError {
        OrderError::Ca(instant_acme::Error::Other(error.into()))
    }

    #[test]
    fn a_refusal_counts_for_the_hosts_that_it_names() {
        let hosts = ["a.example", "www.a.example"].map(str::to_owned);
        let part = json!({"identifier": {"type": "dns", "value": "a.example"}, "detail": "CAA forbids it"});
        for (problem, blamed) in [
            (json!({"detail": "Cannot issue for \"www.a.example\": forbidden"}), &hosts[1..]),
            (json!({"detail": "Some names are refused", "subproblems": [part]}), &hosts[..1]),
            (json!({"detail": "too many certificates for this set of names"}), &hosts[..]),
        ] {
            let failure = refusal(problem).blame(&hosts, AskedPauses { retry_at: 7, ..AskedPauses::default() });

            assert_eq!((failure.retry_at, failure.pauses_all), (7, false));
            assert_eq!(Vec::from_iter(failure.causes.into_keys()), blamed);
        }
    }

    #[test]
    fn only_the_cas_own_word_ends_a_pending_order() {
        let status = |code| failed(TransportError::Status(Uri::default(), StatusCode::from_u16(code).unwrap()));
        for (error, kind, is_final) in [
            (failed(TransportError::Unreachable(String::new(), String::new())), CauseKind::UnreachableCa, false),
            (status(503), CauseKind::BusyCa, false),
            (status(403), CauseKind::UnfitCa, false),
            (status(404), CauseKind::UnfitCa, true),
            (refusal(json!({"type": "urn:ietf:params:acme:error:badNonce", "status": 400})), CauseKind::BusyCa, false),
            (refusal(json!({"status": 429})), CauseKind::RateLimit, false),
            (refusal(json!({"type": "urn:ietf:params:acme:error:malformed", "status": 404})), CauseKind::Other, true),
        ] {
            assert_eq!((error.kind(), error.is_final()), (kind, is_final), "{error}");
        }
    }
}
