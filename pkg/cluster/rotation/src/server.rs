//! The part of each server: it reports its keys, takes newer ones, and erases the history of its store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use pki::renewal::ServerCertificates;
use pki::{Ca, KeySet, Pki};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::{Member, Storage};

use crate::Error;

/// For questions that a server answers from memory.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A message between servers, as JSON. The answer is a `Result` with a text as its error.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Answered with a [`ServerReport`].
    Report,
    /// Answered with the [`KeySet`].
    Keys,
    Check(KeySet),
    Install(KeySet),
    EraseHistory,
}

/// The state of one server, without anything secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServerReport {
    pub generation: u64,
    pub certificates: Vec<Certificate>,
    /// A replacement of the authorities has begun, but not finished.
    pub is_replacing_authorities: bool,
    pub has_previous_service_keys: bool,
    /// The ID of the key that encrypts Secrets.
    pub secrets_key: Option<String>,
    pub is_key_from_file: bool,
    /// The number of Secrets by the ID of their key; an empty one for plain text.
    pub secrets: BTreeMap<String, usize>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    pub name: String,
    /// In Unix seconds.
    pub not_after: i64,
}

/// Writes the files that depend on the keys, such as the administrator's kubeconfig.
pub type WriteFiles = Box<dyn Fn() -> Result<(), Box<dyn std::error::Error + Send + Sync>> + Send + Sync>;

pub struct Server {
    pub pki: Pki,
    pub certificates: ServerCertificates,
    pub storage: Storage,
    pub write_files: WriteFiles,
}

impl Server {
    pub(crate) fn answer_others(self: &Arc<Self>) {
        let server = self.clone();
        self.storage.answer_with(Arc::new(move |message| {
            let server = server.clone();
            Box::pin(async move { Bytes::from(json!(server.answer(&message).await).to_string()) })
        }));
    }

    async fn answer(self: Arc<Self>, message: &[u8]) -> Result<Value, String> {
        let done =
            match serde_json::from_slice(message).map_err(|_| "it does not know this message; upgrade all servers")? {
                Message::Report => return Ok(json!(self.report())),
                Message::Keys => return Ok(json!(self.pki.keys())),
                Message::Check(keys) => self.pki.check(&keys).map_err(|error| error.to_string()),
                Message::Install(keys) => {
                    let installed = tokio::task::spawn_blocking(move || self.install(&keys)).await;
                    installed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
                }
                Message::EraseHistory => self.storage.erase_history().await.map_err(|error| error.to_string()),
            };
        done.map(|()| Value::Null)
    }

    fn install(&self, keys: &KeySet) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.pki.install(keys)?;
        self.certificates.renew()?;
        (self.write_files)()
    }

    fn report(&self) -> ServerReport {
        let keys = self.pki.keys();
        let authorities = Ca::ALL.map(|ca| (ca.name(), self.pki.authority(ca).cert().clone()));
        let admin = self.pki.admin_leaf().ok().map(|leaf| ("client-admin", leaf.cert));
        let certificate = |(name, cert): (&str, pki::CertificateDer<'_>)| {
            Some(Certificate { name: name.to_owned(), not_after: pki::inspect::certificate_facts(&cert)?.not_after })
        };
        ServerReport {
            generation: keys.generation(),
            certificates: self
                .certificates
                .in_use()
                .into_iter()
                .chain(admin)
                .chain(authorities)
                .filter_map(certificate)
                .collect(),
            is_replacing_authorities: keys.has_next_authorities() || keys.has_previous_authorities(),
            has_previous_service_keys: keys.has_previous_service_keys(),
            secrets_key: keys.secrets_key().map(|(id, _)| id.to_owned()),
            is_key_from_file: keys.secrets_key().is_some_and(|(_, is_own)| is_own),
            secrets: self.storage.encrypted_by_key(),
        }
    }

    /// All servers, in the same order on each.
    pub(crate) async fn members(&self) -> Vec<Member> {
        let mut members = self.storage.members().await;
        members.sort_by_key(|member| member.id);
        members
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, member: &Member, message: &Message) -> Result<T, Error> {
        let failed = |why: String| Error::Server { name: member.name.clone(), why };
        let asking = self.storage.ask(member.id, json!(message).to_string().into());
        let answer = match message {
            Message::Install(_) | Message::EraseHistory => asking.await,
            _ => tokio::time::timeout(ANSWER_TIMEOUT, asking)
                .await
                .map_err(|_| failed("it does not answer".to_owned()))?,
        };
        let answer = answer.map_err(|error| failed(error.to_string()))?;
        let answer: Result<T, String> =
            serde_json::from_slice(&answer).map_err(|_| failed("its answer is unreadable".to_owned()))?;
        answer.map_err(failed)
    }

    pub(crate) async fn reports(&self) -> Vec<(String, Result<ServerReport, String>)> {
        let members = self.members().await;
        let asked = members.iter().map(async |member| {
            (member.name.clone(), self.ask(member, &Message::Report).await.map_err(|error| error.to_string()))
        });
        let mut reports = join_all(asked).await;
        reports.sort_by(|a, b| a.0.cmp(&b.0));
        reports
    }

    /// The keys of each server.
    pub(crate) async fn all_keys(&self) -> Vec<Result<KeySet, Error>> {
        join_all(self.members().await.iter().map(|member| self.ask(member, &Message::Keys))).await
    }

    pub(crate) async fn catch_up(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let newest = self.all_keys().await.into_iter().flatten().max_by_key(KeySet::generation);
        newest
            .filter(|keys| keys.generation() > self.pki.keys().generation())
            .map_or(Ok(()), |keys| self.install(&keys))
    }
}
