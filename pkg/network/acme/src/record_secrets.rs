//! Keeps each [`HostRecord`] in a Secret of `kube-system`, so that new leaders and backups have it.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::{Api, Client, WatchScope};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams, Preconditions};
use serde_json::json;

use crate::account::{self, NAMESPACE};
use crate::records::{self, HostRecord, HostRecords};
use crate::secrets::{put, with_retries};

const TYPE: &str = "coracle.io/acme-host";
const HOST: &str = "host";
const RECORD: &str = "record";
const NAME_BYTES_MAX: usize = 253;

/// The records of all CAs.
pub fn record_scope() -> WatchScope {
    WatchScope::namespace(NAMESPACE).fields(&format!("type={TYPE}"))
}

/// For each host with a valid certificate of this CA, the namespace that has got one last. Unlike the mark on a copy, a
/// record cannot be written by a namespace's users.
pub fn find_holders(secrets: &[Arc<Secret>], directory: &str, now: i64) -> BTreeMap<String, String> {
    records::find_holders(&of_ca(secrets.iter().map(Arc::as_ref), directory), now)
}

fn name(directory: &str, host: &str) -> String {
    let account = account::name(directory);
    let readable = format!("{account}-{host}");
    if readable.len() <= NAME_BYTES_MAX { readable } else { format!("{account}.{}", pki::fingerprint(host.as_bytes())) }
}

/// `None` if it is damaged. The next write replaces it then.
fn parse(secret: &Secret) -> Option<(String, HostRecord)> {
    let data = secret.data.as_ref()?;
    let host = String::from_utf8(data.get(HOST)?.0.clone()).ok()?;
    Some((host, apimachinery::json::from_slice(&data.get(RECORD)?.0).ok()?))
}

fn of_ca<'a>(secrets: impl Iterator<Item = &'a Secret>, directory: &str) -> HostRecords {
    let own = secrets.filter_map(|secret| {
        parse(secret).filter(|(host, _)| secret.metadata.name.as_deref() == Some(&name(directory, host)))
    });
    own.collect()
}

/// The Secrets with the records of all CAs, from the store: with those of a cache, a certificate could be ordered twice.
pub struct RecordSecrets(Vec<Secret>);

impl RecordSecrets {
    pub async fn read(client: &Client) -> Result<Self, kube::Error> {
        let own = ListParams::default().fields(&format!("type={TYPE}"));
        Ok(Self(Api::<Secret>::namespaced(client.clone(), NAMESPACE).list(&own).await?.items))
    }

    pub fn records(&self, directory: &str) -> HostRecords {
        of_ca(self.0.iter(), directory)
    }

    /// The names and versions of the Secrets of these hosts, and of those of any CA in which everything has ended.
    pub fn find_obsolete(&self, directory: &str, hosts: &[&str], now: i64) -> Vec<(String, Option<String>)> {
        let names: Vec<_> = hosts.iter().map(|host| name(directory, host)).collect();
        let mut obsolete = Vec::new();
        for secret in &self.0 {
            let name = secret.metadata.name.clone().unwrap_or_default();
            if names.contains(&name) || parse(secret).is_some_and(|(_, record)| record.expiry() <= now) {
                obsolete.push((name, secret.metadata.resource_version.clone()));
            }
        }
        obsolete
    }
}

/// Fails if the record has changed since it had this version.
pub async fn delete(client: &Client, name: &str, resource_version: Option<String>) -> Result<(), kube::Error> {
    let unchanged = DeleteParams::default().preconditions(Preconditions { resource_version, uid: None });
    Api::<Secret>::namespaced(client.clone(), NAMESPACE).delete(name, &unchanged).await
}

/// Changes the record of the first of `hosts`. `change` may run again on its own result.
pub async fn update(
    client: &Client,
    directory: &str,
    hosts: &[String],
    change: &(dyn Fn(&mut HostRecord) + Sync),
) -> Result<(), kube::Error> {
    let Some(host) = hosts.first() else { return Ok(()) };
    with_retries(|| update_once(client, name(directory, host), host, change)).await
}

async fn update_once(
    client: &Client,
    name: String,
    host: &str,
    change: &(dyn Fn(&mut HostRecord) + Sync),
) -> Result<(), kube::Error> {
    let secrets = Api::<Secret>::namespaced(client.clone(), NAMESPACE);
    let mut secret = secrets.get_opt(&name).await?.unwrap_or_default();
    let mut record = parse(&secret).unwrap_or_default().1;
    record.forget_old(Timestamp::now().as_second());
    change(&mut record);

    let data = [(HOST, host.to_owned()), (RECORD, json!(record).to_string())];
    secret.data = Some(data.into_iter().map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))).collect());
    secret.type_ = Some(TYPE.to_owned());
    secret.metadata.name = Some(name);
    put(&secrets, &secret).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_hosts_have_names_of_their_own() {
        let names = ["a", "b"].map(|end| name("https://ca.example/", &format!("{}{end}", "host.".repeat(50))));
        assert!(names[0] != names[1] && names[0].len() <= NAME_BYTES_MAX);
    }
}
