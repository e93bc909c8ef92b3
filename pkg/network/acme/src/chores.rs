//! Carries out the [`Chore`]s of a plan, and repeats those that fail after a pause.

use std::sync::Arc;

use client::Api;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;

use crate::order::Orderer;
use crate::plan::Chore;
use crate::records::{KeyPem, PEM_BYTES_MAX, SignedCertificate};
use crate::requests::StoredCertificate;
use crate::secrets::{self, SecretError, TlsContents};
use crate::{record_secrets, renewal_info};

/// It also follows a success, of which the gateway has yet to hear.
const PAUSE: i64 = 15;
const AT_A_TIME: usize = 8;

/// With the text of the error, if it has failed.
pub type ChoreOutcome = (Chore, Option<String>);

struct Attempt {
    chore: Chore,
    /// `None` while it runs.
    ended_at: Option<i64>,
    error: Option<String>,
}

impl Attempt {
    fn is_over(&self, now: i64) -> bool {
        self.ended_at.is_some_and(|end| !(end..end + PAUSE).contains(&now))
    }
}

/// The last attempt at each chore that is still planned.
#[derive(Default)]
pub struct ChoreAttempts(Vec<Attempt>);

impl ChoreAttempts {
    /// Returns the chores to start.
    pub fn begin(&mut self, planned: Vec<Chore>, now: i64) -> Vec<Chore> {
        self.0.retain(|attempt| attempt.ended_at.is_none() || planned.contains(&attempt.chore));
        let mut due = Vec::new();
        for chore in planned {
            match self.0.iter_mut().find(|attempt| attempt.chore == chore) {
                Some(attempt) if attempt.is_over(now) => attempt.ended_at = None,
                Some(_) => continue,
                None => self.0.push(Attempt { chore: chore.clone(), ended_at: None, error: None }),
            }
            due.push(chore);
        }
        due
    }

    pub fn end(&mut self, (chore, error): ChoreOutcome, now: i64) {
        if let Some(attempt) = self.0.iter_mut().find(|attempt| attempt.chore == chore) {
            if let Some(error) = error.as_ref().filter(|_| attempt.error != error) {
                tracing::warn!(%error, "cannot write a Secret for ACME; trying again");
            }
            (attempt.ended_at, attempt.error) = (Some(now), error);
        }
    }

    pub fn next_look(&self) -> Option<i64> {
        self.0.iter().filter_map(|attempt| Some(attempt.ended_at? + PAUSE)).min()
    }

    /// The namespace, the Secret and the error of each copy that has failed.
    pub fn refused_copies(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        self.0.iter().filter_map(|attempt| match &attempt.chore {
            Chore::Copy { secret, certificate } => {
                Some((certificate.namespace.as_str(), secret.as_str(), attempt.error.as_deref()?))
            }
            _ => None,
        })
    }
}

/// The chores end together, so that many of them cause one new plan.
pub fn run_all(orderer: Arc<Orderer>, chores: Vec<Chore>) -> BoxFuture<'static, Vec<ChoreOutcome>> {
    let runs: Vec<_> = chores.into_iter().map(|chore| run(orderer.clone(), chore)).collect();
    Box::pin(stream::iter(runs).buffer_unordered(AT_A_TIME).collect())
}

async fn run(orderer: Arc<Orderer>, chore: Chore) -> ChoreOutcome {
    let Orderer { client, directory, .. } = &*orderer;
    let result = match &chore {
        Chore::Copy { secret, certificate } => copy(&orderer, secret, certificate).await,
        Chore::Adopt { namespace, secret, facts } => adopt(&orderer, namespace, secret, facts).await,
        Chore::AskForAdvice(certificate) => {
            let advice = renewal_info::ask(directory, certificate).await;
            let hosts = &certificate.facts.hosts;
            let stored = orderer.update_record(hosts, &|record| record.advise(&certificate.chain, advice)).await;
            stored.map_err(SecretError::from)
        }
        Chore::Delete { name, version } => {
            record_secrets::delete(client, name, version.clone()).await.map_err(SecretError::from)
        }
    };
    (chore, result.err().map(|error| error.to_string()))
}

async fn copy(orderer: &Orderer, secret: &str, certificate: &SignedCertificate) -> Result<(), SecretError> {
    let SignedCertificate { namespace, facts, chain, key, .. } = certificate;
    if !orderer.is_wanted(namespace, &facts.hosts) {
        return Err(SecretError::Outdated);
    }

    let contents = TlsContents { mark: None, chain: chain.as_bytes(), key: key.0.as_bytes() };
    let mark = contents.mark_for(&orderer.directory);
    secrets::write(&orderer.client, namespace, secret, TlsContents { mark: Some(&mark), ..contents }).await
}

async fn adopt(orderer: &Orderer, namespace: &str, name: &str, facts: &StoredCertificate) -> Result<(), SecretError> {
    let secret = Api::<Secret>::namespaced(orderer.client.clone(), namespace).get(name).await?;
    let contents = TlsContents::of(&secret);
    let now = Timestamp::now().as_second();
    let certificate = SignedCertificate {
        namespace: namespace.to_owned(),
        facts: facts.clone(),
        chain: String::from_utf8_lossy(contents.chain).into_owned(),
        key: KeyPem(String::from_utf8_lossy(contents.key).into_owned()),
        recorded_at: now,
        ..SignedCertificate::default()
    };

    let found = contents.certificate_from(&orderer.directory);
    if !found.is_some_and(|found| certificate.is_original_of(namespace, &found)) {
        return Err(SecretError::Outdated);
    }
    if certificate.chain.len() + certificate.key.0.len() > PEM_BYTES_MAX {
        return Err(SecretError::Foreign);
    }
    Ok(orderer.update_record(&facts.hosts, &|record| record.adopt(&certificate)).await?)
}
