//! Limits for the requests of each client address, as with `limit-rps` of ingress-nginx. Each server counts for itself.
//! See <https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations/#rate-limiting>.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use component_base::rate_limit::TokenBucket;
use http::StatusCode;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::annotation_reader::{AnnotationReader, number, ranges};
use crate::ranges::contains;
use crate::refusal::RequestRefusal;

const OVER_LIMIT: RequestRefusal = RequestRefusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "your address has more requests or connections than this route allows",
);
const BURST_MULTIPLIER: u32 = 5;
/// The clients that one Ingress remembers, in about 5 MB.
const CLIENTS_MAX: usize = 25_000;
/// Finding the clients to forget looks at all, so this part of them goes at once.
const FORGOTTEN_SHARE: usize = 10;

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ClientLimitSettings {
    /// The time for one request, and the number that may come at once.
    rates: Vec<(Duration, u32)>,
    concurrent: Option<u32>,
    exempt: Vec<IpNet>,
}

impl ClientLimitSettings {
    pub fn read(reader: &mut AnnotationReader<'_>) -> Option<Self> {
        let mut count = |name| reader.nginx(name, number::<u32>).filter(|count| *count > 0);
        let multiplier = count("limit-burst-multiplier").unwrap_or(BURST_MULTIPLIER);
        let rates = [("limit-rps", 1), ("limit-rpm", 60)].into_iter().filter_map(|(name, seconds)| {
            let rate = count(name)?;
            // nginx counts the burst on top of the first request.
            Some((Duration::from_secs(seconds) / rate, rate.saturating_mul(multiplier).saturating_add(1)))
        });
        let rates: Vec<_> = rates.collect();
        let concurrent = count("limit-connections");
        let new = reader.nginx("limit-allowlist", ranges);
        let exempt = new.or(reader.nginx("limit-whitelist", ranges)).unwrap_or_default();
        (!rates.is_empty() || concurrent.is_some()).then_some(Self { rates, concurrent, exempt })
    }
}

#[derive(Debug)]
struct ClientUse {
    buckets: Vec<TokenBucket>,
    running: u32,
}

impl ClientUse {
    /// From this time on, the client equals an unknown one. `None` while it has requests.
    fn forgotten_at(&self, now: Instant) -> Option<Instant> {
        (self.running == 0).then(|| self.buckets.iter().map(TokenBucket::full_at).max().unwrap_or(now))
    }
}

/// The counts of one Ingress.
#[derive(Debug)]
pub struct ClientLimits {
    settings: ClientLimitSettings,
    clients: Mutex<HashMap<IpAddr, ClientUse>>,
}

/// A request that counts for `limit-connections` until this is dropped.
pub struct RequestPermit {
    limits: Arc<ClientLimits>,
    client: IpAddr,
}

impl ClientLimits {
    pub fn new(settings: ClientLimitSettings) -> Self {
        Self { settings, clients: Mutex::default() }
    }

    pub fn admit(self: &Arc<Self>, client: IpAddr, now: Instant) -> Result<Option<RequestPermit>, RequestRefusal> {
        let ClientLimitSettings { rates, concurrent, exempt } = &self.settings;
        if contains(exempt, client) {
            return Ok(None);
        }
        let mut clients = self.clients.lock();
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(&client) {
            forget_some(&mut clients, now);
        }
        let used = clients.entry(client).or_insert_with(|| ClientUse {
            buckets: rates.iter().map(|(interval, burst)| TokenBucket::new(*interval, *burst, now)).collect(),
            running: 0,
        });
        // A refused request takes no token of any bucket.
        let has_tokens = used.buckets.iter().all(|bucket| bucket.clone().try_take(now));
        if !has_tokens || concurrent.is_some_and(|most| used.running >= most) {
            return Err(OVER_LIMIT);
        }
        used.buckets.iter_mut().for_each(|bucket| _ = bucket.reserve(now));
        used.running += u32::from(concurrent.is_some());
        Ok(concurrent.map(|_| RequestPermit { limits: self.clone(), client }))
    }
}

/// Forgets the clients that are closest to having their whole allowance again.
fn forget_some(clients: &mut HashMap<IpAddr, ClientUse>, now: Instant) {
    let idle = clients.iter().filter_map(|(client, used)| Some((used.forgotten_at(now)?, *client)));
    let mut idle: Vec<_> = idle.collect();
    idle.sort();
    let count = idle.partition_point(|(time, _)| *time <= now).max(CLIENTS_MAX / FORGOTTEN_SHARE);
    idle.iter().take(count).for_each(|(_, client)| _ = clients.remove(client));
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        if let Some(used) = self.limits.clients.lock().get_mut(&self.client) {
            used.running -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::annotation_reader::NGINX;

    fn limits(annotations: &[(&str, &str)]) -> Arc<ClientLimits> {
        let all: BTreeMap<_, _> =
            annotations.iter().map(|(name, value)| (format!("{NGINX}{name}"), (*value).to_owned())).collect();
        Arc::new(ClientLimits::new(ClientLimitSettings::read(&mut AnnotationReader::new(all.iter())).unwrap()))
    }

    fn client(number: usize) -> IpAddr {
        std::net::Ipv4Addr::from(u32::try_from(number).unwrap()).into()
    }

    #[test]
    fn a_client_gets_its_burst_and_then_the_rate() {
        let limits = limits(&[("limit-rps", "2"), ("limit-whitelist", "0.0.0.9")]);
        let start = Instant::now();
        let admitted = |number, now| (0..20).filter(|_| limits.admit(client(number), now).is_ok()).count();
        assert_eq!([admitted(1, start), admitted(2, start), admitted(9, start)], [11, 11, 20]);
        assert_eq!(admitted(1, start + Duration::from_secs(1)), 2);
    }

    #[test]
    fn a_finished_request_frees_its_place() {
        let limits = limits(&[("limit-connections", "1")]);
        let admit = || limits.admit(client(1), Instant::now());
        let first = admit().unwrap();
        assert!(admit().is_err());
        drop(first);
        assert!(admit().is_ok());
    }

    #[test]
    fn many_clients_neither_fill_the_memory_nor_free_a_limited_one() {
        let limits = limits(&[("limit-rpm", "1")]);
        let now = Instant::now();
        while limits.admit(client(0), now).is_ok() {}
        (1..=CLIENTS_MAX + 1).for_each(|number| assert!(limits.admit(client(number), now).is_ok()));
        assert!(limits.clients.lock().len() < CLIENTS_MAX);
        assert!(limits.admit(client(0), now).is_err());
    }
}
