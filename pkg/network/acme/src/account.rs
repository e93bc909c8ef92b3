//! Keeps the account's key and the [`OrderHistory`] in a Secret for each CA, so that new leaders and backups have them.

use client::raw::root_cause;
use client::{Api, Client, WatchScope};
use component_base::hash::fnv32a;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::ObjectMeta;
use serde_json::json;

use crate::history::OrderHistory;
use crate::secrets::put;

pub const NAMESPACE: &str = "kube-system";
const TYPE: &str = "coracle.io/acme-account";
const KEY: &str = "key";
const HISTORY: &str = "history";

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("the Secrets of ACME in {NAMESPACE}: {}", root_cause(.0))]
    Api(#[from] kube::Error),
    #[error("the Secret {NAMESPACE}/{0} is damaged; delete it, and Coracle creates a new ACME account")]
    Damaged(String),
    #[error("no key for the ACME account: {0}")]
    Key(#[from] instant_acme::Error),
}

#[derive(Default)]
pub struct AccountRecord {
    /// In PKCS #8. It is empty before the first write.
    pub key: Vec<u8>,
    pub history: OrderHistory,
    metadata: ObjectMeta,
}

pub fn name(directory: &str) -> String {
    format!("coracle-acme-{:08x}", fnv32a(directory.as_bytes()))
}

pub fn scope(directory: &str) -> WatchScope {
    WatchScope::object(NAMESPACE, &name(directory))
}

pub async fn read(client: &Client, directory: &str) -> Result<AccountRecord, RecordError> {
    let name = name(directory);
    let Some(secret) = Api::<Secret>::namespaced(client.clone(), NAMESPACE).get_opt(&name).await? else {
        return Ok(AccountRecord::default());
    };

    let mut data = secret.data.unwrap_or_default();
    let history = data.get(HISTORY).and_then(|text| apimachinery::json::from_slice(&text.0).ok());
    let (key, history) = data.remove(KEY).zip(history).ok_or(RecordError::Damaged(name))?;
    Ok(AccountRecord { key: key.0, history, metadata: secret.metadata })
}

/// Fails if the record has changed since it was read, so two leaders cannot both spend the same attempt.
pub async fn write(client: &Client, directory: &str, record: &mut AccountRecord) -> Result<(), RecordError> {
    if record.key.is_empty() {
        record.key = instant_acme::Key::generate_pkcs8()?.1.secret_pkcs8_der().to_vec();
    }

    let data = [(KEY, record.key.clone()), (HISTORY, json!(record.history).to_string().into_bytes())];
    let secret = Secret {
        metadata: ObjectMeta { name: Some(name(directory)), ..record.metadata.clone() },
        type_: Some(TYPE.to_owned()),
        data: Some(data.into_iter().map(|(key, value)| (key.to_owned(), ByteString(value))).collect()),
        ..Secret::default()
    };
    Ok(put(&Api::namespaced(client.clone(), NAMESPACE), &secret).await?)
}
