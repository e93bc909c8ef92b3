//! Which certificates to order now, when to look again, and which hosts wait for theirs. No I/O; times are in Unix seconds.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::history::{NOT_VALIDATED, ORDERS_PER_HOUR, Obstacle, OrderHistory, PlannedOrder};
use crate::requests::{CertificateRequest, MissingCertificate, time_text};

/// How many orders run at a time.
const RUNNING_MAX: usize = 16;
/// An order for a host that does not answer takes long, so one namespace must leave room for the others.
const RUNNING_OF_NAMESPACE_MAX: usize = 4;

/// Returns the orders to make, and enters them in the history. Hosts with fewer failures come first.
pub fn begin_orders(
    requests: &[CertificateRequest],
    running: &[PlannedOrder],
    history: &mut OrderHistory,
    now: i64,
) -> Vec<PlannedOrder> {
    let mut due: Vec<_> = requests.iter().filter(|request| needs_order(request, now)).collect();
    due.sort_by_cached_key(|request| request.hosts.keys().map(|host| history.failures(host)).max());

    let mut busy: BTreeSet<_> = running.iter().flat_map(|order| order.hosts.clone()).collect();
    let mut orders = Vec::new();
    for request in due {
        let of_namespace = running.iter().chain(&orders).filter(|order| order.namespace == request.namespace).count();
        let is_full = running.len() + orders.len() >= RUNNING_MAX || of_namespace >= RUNNING_OF_NAMESPACE_MAX;
        if is_full || request.hosts.keys().any(|host| busy.contains(host)) {
            continue;
        }
        let Some(hosts) = choose_hosts(request, history, now) else { continue };

        busy.extend(hosts.clone());
        let namespace = request.namespace.clone();
        let order = PlannedOrder { namespace, secret: request.secret.clone(), hosts, start: now };
        history.begin(&order);
        orders.push(order);
    }
    orders
}

fn is_due(request: &CertificateRequest, host: &str, now: i64) -> bool {
    request.certificate_of(host).is_none_or(|stored| stored.renewal_time() <= now)
}

fn needs_order(request: &CertificateRequest, now: i64) -> bool {
    request.hosts.keys().any(|host| is_due(request, host, now))
}

/// An order leaves out the hosts that have to wait, so that they hold up no other. But a Secret has one certificate, and a
/// passing fault must not cost a host its place in that.
fn choose_hosts(request: &CertificateRequest, history: &OrderHistory, now: i64) -> Option<Vec<String>> {
    let (free, waiting): (Vec<_>, Vec<_>) =
        request.hosts.keys().cloned().partition(|host| history.free_at(&request.namespace, host) <= now);
    let would_lose = |host: &String| {
        history.was_just_issued(host, now)
            || request.certificate_of(host).is_some_and(|stored| now < stored.parting_time())
    };

    (free.iter().any(|host| is_due(request, host, now)) && !waiting.iter().any(would_lose)).then_some(free)
}

/// The next time at which [`begin_orders`] may decide otherwise.
pub fn next_look(requests: &[CertificateRequest], history: &OrderHistory, now: i64) -> Option<i64> {
    let stored = requests.iter().filter_map(|request| request.stored.as_ref());
    let of_certificates = stored.flat_map(|stored| [stored.renewal_time(), stored.parting_time()]);
    let due = requests.iter().filter(|request| needs_order(request, now));
    let of_limits = due.flat_map(|request| request.hosts.keys().map(|host| history.free_at(&request.namespace, host)));

    of_certificates.chain(of_limits).filter(|time| *time > now).min()
}

/// A host that waits for its certificate or its renewal.
#[derive(Debug)]
pub struct HostDelay<'a> {
    pub request: &'a CertificateRequest,
    pub host: &'a str,
    /// `None` if its order is only not done yet.
    pub obstacle: Option<Obstacle<'a>>,
    free_at: i64,
}

pub fn find_delays<'a>(requests: &'a [CertificateRequest], history: &'a OrderHistory, now: i64) -> Vec<HostDelay<'a>> {
    let mut delays = Vec::new();
    for request in requests.iter().filter(|request| needs_order(request, now)) {
        for host in request.hosts.keys() {
            let obstacle = history.obstacle(&request.namespace, host, now);
            if obstacle.is_some() || request.certificate_of(host).is_none_or(|stored| stored.overdue_time() <= now) {
                let free_at = history.free_at(&request.namespace, host).max(now);
                delays.push(HostDelay { request, host, obstacle, free_at });
            }
        }
    }
    delays
}

impl HostDelay<'_> {
    pub fn message(&self) -> String {
        let state = match self.request.certificate_of(self.host) {
            Some(stored) => {
                format!("the certificate of {} ends at {} and is not renewed", self.host, time_text(stored.not_after))
            }
            None => format!("{} has no certificate", self.host),
        };
        match self.obstacle {
            None => format!("{state} yet"),
            Some(Obstacle::Failure(cause)) => format!("{state}: {cause}"),
            Some(Obstacle::HourlyLimit) => format!("{state}: it has had {ORDERS_PER_HOUR} orders within an hour"),
            Some(Obstacle::PausedCa) => format!("{state}: the CA has asked for a pause"),
            Some(Obstacle::TooManyHosts) => format!("{state}: too many other hosts were ordered lately"),
        }
    }

    pub fn remedy(&self) -> String {
        let retry = format!("Coracle tries again at {}.", time_text(self.free_at));
        match self.obstacle {
            None => "An order takes up to a minute. If this lasts, look for failing hosts in the same Secret, \
                     and for `acme` in the servers' logs."
                .to_owned(),
            Some(Obstacle::Failure(cause)) if cause.starts_with(NOT_VALIDATED) => {
                format!("The CA must reach a server at http://{}/ on port 80. {retry}", self.host)
            }
            Some(Obstacle::Failure(_)) => format!(
                "Check the setting acme-directory. The servers must reach that CA, and trust it through their \
                 machine's CAs or SSL_CERT_FILE. {retry}"
            ),
            Some(_) => retry,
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
