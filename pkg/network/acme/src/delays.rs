//! The hosts that wait for a certificate or its renewal, with the cause and the remedy. No I/O; times are in Unix seconds.

use crate::cause::CauseKind;
use crate::history::{FAILURES_PER_HOUR, Obstacle, OrderHistory};
use crate::plan::{Hold, choose_hosts};
use crate::records::{HostRecords, SIGNINGS_PER_WEEK};
use crate::requests::{CertificateRequest, MissingCertificate, time_text};
use crate::supply::Supply;

#[derive(Debug)]
pub struct HostDelay<'a> {
    pub request: &'a CertificateRequest,
    pub host: &'a str,
    /// `None` if its order is only not done yet.
    pub obstacle: Option<Obstacle<'a>>,
    /// The host that has the obstacle: this one, or another of its Secret.
    pub blamed: &'a str,
    free_at: i64,
    now: i64,
}

pub fn find_delays<'a>(
    requests: &'a [CertificateRequest],
    records: &'a HostRecords,
    history: &'a OrderHistory,
    now: i64,
) -> Vec<HostDelay<'a>> {
    let mut delays = Vec::new();
    for request in requests {
        let supply = Supply::new(request, records, now);
        let hold = supply.needs_order().then(|| choose_hosts(&supply, history, now).err()).flatten();
        delays.extend(request.hosts.keys().filter_map(|host| find_delay(&supply, host, hold, history, now)));
    }
    delays
}

/// Judges the certificate that the Secret has, because clients get that one.
fn find_delay<'a>(
    supply: &Supply<'a>,
    host: &'a str,
    hold: Option<Hold<'a>>,
    history: &'a OrderHistory,
    now: i64,
) -> Option<HostDelay<'a>> {
    let request = supply.request;
    let namespace = &request.namespace;
    let served = request.certificate_of(host);
    let is_advised = supply.original.is_some_and(|original| original.renewal_time() <= now);
    if served.is_some_and(|stored| now < stored.renewal_time()) && !is_advised {
        return None;
    }

    let own = history.obstacle(namespace, host, now);
    let (obstacle, blamed, free_at) = match hold {
        _ if supply.better.is_some() && !supply.is_due(host) => {
            (history.refusal_of_copy(namespace, &request.secret).map(Obstacle::RefusedCopy), host, now)
        }
        Some(Hold::WeeklyLimit { end }) if history.free_at(namespace, host) <= now => {
            (Some(Obstacle::WeeklyLimit), host, end)
        }
        Some(Hold::Neighbour(other)) if history.free_at(namespace, host) <= now => {
            (history.obstacle(namespace, other, now), other, history.free_at(namespace, other))
        }
        _ => (own, host, history.free_at(namespace, host)),
    };
    let is_problem = obstacle.is_some() || served.is_none_or(|stored| stored.overdue_time() <= now);
    is_problem.then_some(HostDelay { request, host, obstacle, blamed, free_at: free_at.max(now), now })
}

impl HostDelay<'_> {
    pub fn message(&self) -> String {
        let Self { request, host, blamed, .. } = self;
        let state = match request.certificate_of(host) {
            Some(stored) => {
                let ends = if stored.not_after > self.now { "ends" } else { "has expired" };
                format!("the certificate of {host} {ends} at {} and is not renewed", time_text(stored.not_after))
            }
            None => format!("{host} has no certificate"),
        };
        let cause = match self.obstacle {
            None => return format!("{state} yet"),
            Some(Obstacle::Failure(_, text)) => text.to_owned(),
            Some(Obstacle::RefusedCopy(text)) => format!("the Secret {} cannot be written: {text}", request.secret),
            Some(Obstacle::HourlyLimit) => format!("{FAILURES_PER_HOUR} of its orders have failed within an hour"),
            Some(Obstacle::WeeklyLimit) => {
                format!("the CA has signed {SIGNINGS_PER_WEEK} certificates for the same hosts within a week")
            }
            Some(Obstacle::PausedCa) => "the CA has asked for a pause".to_owned(),
            Some(Obstacle::TooManyHosts) => "too many other hosts were ordered lately".to_owned(),
        };
        if blamed == host {
            format!("{state}: {cause}")
        } else {
            format!("{state}: it waits for {blamed}, which has the same Secret: {cause}")
        }
    }

    pub fn remedy(&self) -> String {
        let time = time_text(self.free_at);
        let mend = match self.obstacle {
            None => {
                return "An order takes up to a minute. If this lasts, look for `acme` in the servers' logs."
                    .to_owned();
            }
            Some(Obstacle::RefusedCopy(_)) => {
                return format!(
                    "Change the quota or policy that refuses the Secret in the namespace {}. Coracle keeps the \
                     certificate, and writes it within a minute of that.",
                    self.request.namespace
                );
            }
            Some(Obstacle::Failure(CauseKind::Validation, _)) => format!(
                "{} Coracle tries again at {time}, or when it gets through there itself.",
                CauseKind::Validation.remedy(self.blamed)
            ),
            Some(Obstacle::Failure(kind, _)) => format!("{} Coracle tries again at {time}.", kind.remedy(self.blamed)),
            Some(_) => format!("Coracle tries again at {time}."),
        };
        if self.blamed == self.host {
            mend
        } else {
            format!("{mend} A host with a Secret of its own waits for no other.")
        }
    }

    pub fn of_ingresses(&self) -> Vec<MissingCertificate> {
        let ingresses = self.request.hosts.get(self.host).into_iter().flatten();
        ingresses
            .map(|ingress| MissingCertificate {
                namespace: self.request.namespace.clone(),
                kind: ingress.kind,
                ingress: ingress.name.clone(),
                message: self.message(),
                remedy: self.remedy(),
            })
            .collect()
    }
}
