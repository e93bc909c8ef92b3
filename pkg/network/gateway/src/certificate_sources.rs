//! What decides about certificates besides Ingresses, Gateways and their Secrets: whether cert-manager is installed, and
//! Coracle's records of the certificates that it has fetched.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::{Handler, Informer, ObjectKey, Store, WatchScope};
use component_helpers::crds::CustomResourceDefinition;
use gateway_proxy::certificates::SecretCache;
use gateway_proxy::types::Secret;
use k8s_openapi::api::core::v1::Secret as WholeSecret;

use crate::Config;
use crate::changes::{PendingChanges, on_change};
use crate::host_owners::{CertificateHolder, CertificateHolders};

const CERT_MANAGER: &str = "certificates.cert-manager.io";
/// Records do not change when their certificate ends, so an update reads them again after this many seconds.
const HOLDERS_AGE_MAX: i64 = 60;

pub struct CertificateSources {
    cert_manager: Informer<CustomResourceDefinition>,
    /// `None` if the cluster fetches no certificates.
    records: Option<AcmeRecords>,
    is_known: bool,
    _handler: Handler<CustomResourceDefinition>,
}

struct AcmeRecords {
    directory: String,
    informer: Informer<WholeSecret>,
    /// The namespace of each host's certificate. Reading all records takes too long for every update.
    namespaces: BTreeMap<String, String>,
    read_at: i64,
    has_changed: Arc<AtomicBool>,
    _handler: Handler<WholeSecret>,
}

impl AcmeRecords {
    fn new(config: &Config, directory: &str, pending: &Arc<PendingChanges>) -> Self {
        let informer = config.informers.get(acme::record_scope());
        let has_changed = Arc::new(AtomicBool::new(true));
        let flag = has_changed.clone();
        let handler = on_change(&informer, pending, move |changes, _| {
            flag.store(true, Ordering::Relaxed);
            changes.routes = true;
        });
        let directory = directory.to_owned();
        Self { directory, informer, namespaces: BTreeMap::new(), read_at: 0, has_changed, _handler: handler }
    }

    fn refresh(&mut self, now: i64) {
        if self.has_changed.swap(false, Ordering::Relaxed) || (now - self.read_at).abs() >= HOLDERS_AGE_MAX {
            self.namespaces = acme::find_holders(&self.informer.store().list(), &self.directory, now);
            self.read_at = now;
        }
    }
}

impl CertificateSources {
    pub fn new(config: &Config, pending: &Arc<PendingChanges>) -> Self {
        let cert_manager = config.informers.get(WatchScope::object("", CERT_MANAGER));
        let handler = on_change(&cert_manager, pending, |changes, _| changes.routes = true);
        let records = config.acme.as_ref().map(|acme| AcmeRecords::new(config, &acme.directory, pending));
        Self { cert_manager, records, is_known: false, _handler: handler }
    }

    /// Until then, nothing may be ordered: a host could belong to another namespace, or to cert-manager.
    pub fn is_known(&self) -> bool {
        self.is_known
    }

    /// Waits until both are read.
    pub async fn arrival(&mut self) {
        self.cert_manager.synced().await;
        if let Some(records) = &self.records {
            records.informer.synced().await;
            records.has_changed.store(true, Ordering::Relaxed);
        }
        self.is_known = true;
    }

    pub fn has_cert_manager(&self) -> bool {
        !self.cert_manager.is_synced() || !self.cert_manager.store().is_empty()
    }

    /// `cache` then also waits for the end of each holder's certificate.
    pub fn holders(&mut self, secrets: &Store<Secret>, cache: &mut SecretCache) -> CertificateHolders {
        let Some(records) = &mut self.records else { return CertificateHolders::new() };
        records.refresh(cache.now());
        if records.namespaces.is_empty() {
            return CertificateHolders::new();
        }

        let mut holders: HashMap<_, _> = records
            .namespaces
            .iter()
            .map(|(host, namespace)| (host.clone(), CertificateHolder { namespace: namespace.clone(), secret: None }))
            .collect();
        for secret in secrets.list().iter().filter(|secret| secret.metadata.annotations.acme_mark.is_some()) {
            note_secret(&mut holders, secret, cache);
        }
        holders
    }
}

/// Enters the Secret for those of its hosts that its namespace holds. Of several, the first name counts.
fn note_secret(holders: &mut CertificateHolders, secret: &Secret, cache: &mut SecretCache) {
    let key = ObjectKey::of(secret);
    let now = cache.now();
    let Some(facts) = cache.facts(&key, secret).filter(|facts| now < facts.not_after) else { return };
    for host in &facts.dns_names {
        let Some(holder) = holders.get_mut(host).filter(|holder| key.namespace == holder.namespace) else { continue };
        if holder.secret.as_ref().is_none_or(|other| secret.metadata.name < *other) {
            holder.secret = Some(secret.metadata.name.clone());
        }
    }
}
