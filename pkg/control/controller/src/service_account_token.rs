//! Fills Secrets of type `kubernetes.io/service-account-token` with a token of their ServiceAccount, and deletes them
//! with it. Follows `k8s.io/kubernetes/pkg/controller/serviceaccount`.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::{Api, Cached as _, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::api::PostParams;

use crate::grace;
use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, delete_uid, enqueue, ignore_not_found, is_conflict,
};

const NAME: &str = "serviceaccount_tokens_secret";
const WORKERS: usize = 5;
pub const TYPE: &str = "kubernetes.io/service-account-token";
pub const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// The content of a Secret's token.
#[derive(Clone, Copy, Debug)]
pub struct SecretToken<'a> {
    pub namespace: &'a str,
    pub secret: &'a str,
    pub account: &'a str,
    pub account_uid: &'a str,
}

/// Signs a token with the cluster's key.
pub type TokenSigner = Arc<dyn Fn(&SecretToken<'_>) -> Result<String, pki::Error> + Send + Sync>;

struct TokenController {
    secrets: Store<Secret>,
    accounts: Store<ServiceAccount>,
    /// Accounts by the Secrets that they list.
    by_secret: Index<ServiceAccount>,
    root_ca: String,
    sign: TokenSigner,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext, root_ca: String, sign: TokenSigner) -> Result<(), Error> {
    let secrets = context.informers.get::<Secret>(WatchScope::all().fields(&format!("type={TYPE}")));
    let accounts = context.informers.get::<ServiceAccount>(WatchScope::all());
    secrets.synced().await;
    accounts.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let of_account =
        secrets.store().index("account", |secret| vec![join(secret.namespace(), annotation(secret, ACCOUNT))]);
    let by_secret = accounts.store().index("secrets", |account| {
        let names = account.secrets.iter().flatten().filter_map(|secret| secret.name.as_deref());
        names.map(|name| join(account.namespace(), name)).collect()
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed(&secrets, enqueue(&queue));
    tasks.feed(&accounts, {
        let queue = queue.clone();
        move |change: &ObjectChange<ServiceAccount>| {
            let uid = |account: &Option<Arc<ServiceAccount>>| account.as_ref().and_then(|a| a.metadata.uid.clone());
            if uid(&change.old) != uid(&change.new) {
                let secrets = of_account.get(&join(&change.key.namespace, &change.key.name));
                secrets.iter().for_each(|secret| queue.add(ObjectKey::of(&**secret)));
            }
        }
    });
    let controller = Arc::new(TokenController {
        secrets: secrets.store(),
        accounts: accounts.store(),
        by_secret,
        root_ca,
        sign,
        context: context.clone(),
    });
    tasks.work_with(NAME, &queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

fn join(namespace: &str, name: &str) -> compact_str::CompactString {
    compact_str::format_compact!("{namespace}/{name}")
}

pub fn annotation<'a>(secret: &'a Secret, key: &str) -> &'a str {
    secret.metadata.annotations.as_ref().and_then(|all| all.get(key)).map_or("", String::as_str)
}

/// Whether the Secret is for this account, and not for an earlier one of the same name.
pub fn is_meant(secret: &Secret, account: &ServiceAccount) -> bool {
    let uid = annotation(secret, ACCOUNT_UID);
    uid.is_empty() || account.metadata.uid.as_deref() == Some(uid)
}

impl TokenController {
    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(secret) = self.secrets.get_key(&key) else { return self.forget(&key).await };
        let api: Api<Secret> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let Some(account) = self.account(&secret).await? else {
            // The account may be further down in the same manifest.
            let left = grace::left(secret.metadata.creation_timestamp.as_ref(), self.context.now());
            if annotation(&secret, ACCOUNT_UID).is_empty() && !left.is_zero() {
                return Ok(Some(left));
            }

            let uid = secret.metadata.uid.as_deref().unwrap_or("");
            return match api.delete(&key.name, &delete_uid(uid)).await {
                // Another Secret with that name was created; it gets its own sync.
                Err(error) if is_conflict(&error) => Ok(None),
                outcome => Ok(ignore_not_found(outcome).map(|()| None)?),
            };
        };
        if let Some(filled) = filled(&secret, &account, &self.root_ca, &self.sign)? {
            ignore_not_found(api.replace(&key.name, &PostParams::default(), &filled).unread().await)?;
        }
        Ok(None)
    }

    /// The Secret's account. Read live if it is missing from the cache, because it may be new.
    async fn account(&self, secret: &Secret) -> Result<Option<Arc<ServiceAccount>>, Error> {
        let namespace = secret.namespace();
        let name = annotation(secret, ACCOUNT);
        if let Some(account) = self.accounts.get(namespace, name).filter(|account| is_meant(secret, account)) {
            return Ok(Some(account));
        }
        let api: Api<ServiceAccount> = Api::namespaced(self.context.client.clone(), namespace);
        Ok(api.get_opt(name).await?.filter(|account| is_meant(secret, account)).map(Arc::new))
    }

    /// Removes a deleted Secret from the accounts that list it.
    async fn forget(&self, key: &ObjectKey) -> SyncResult {
        let api: Api<ServiceAccount> = Api::namespaced(self.context.client.clone(), &key.namespace);
        for account in self.by_secret.get(&join(&key.namespace, &key.name)) {
            let mut account = (*account).clone();
            account.secrets.get_or_insert_default().retain(|secret| secret.name.as_deref() != Some(&key.name));
            ignore_not_found(api.replace(account.name(), &PostParams::default(), &account).unread().await)?;
        }
        Ok(None)
    }
}

/// The Secret with missing data added; `None` if it is complete.
fn filled(
    secret: &Secret,
    account: &ServiceAccount,
    root_ca: &str,
    sign: &TokenSigner,
) -> Result<Option<Secret>, Error> {
    let mut data: BTreeMap<String, ByteString> = secret.data.clone().unwrap_or_default();
    let has = |data: &BTreeMap<String, ByteString>, key: &str| data.get(key).is_some_and(|value| !value.0.is_empty());
    data.insert("ca.crt".into(), ByteString(root_ca.into()));
    if !has(&data, "namespace") {
        data.insert("namespace".into(), ByteString(secret.namespace().into()));
    }
    let uid = account.metadata.uid.as_deref().unwrap_or("");
    if !has(&data, "token") {
        let said = SecretToken {
            namespace: secret.namespace(),
            secret: secret.name(),
            account: account.name(),
            account_uid: uid,
        };
        data.insert("token".into(), ByteString(sign(&said).map_err(|error| Error::Invalid(error.to_string()))?.into()));
    }
    if secret.data.as_ref() == Some(&data) {
        return Ok(None);
    }
    let mut filled = secret.clone();
    filled.data = Some(data);
    let annotations = filled.metadata.annotations.get_or_insert_default();
    annotations.insert(ACCOUNT.into(), account.name().into());
    annotations.insert(ACCOUNT_UID.into(), uid.into());
    Ok(Some(filled))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_what_is_missing_is_filled_in() {
        let account: ServiceAccount =
            serde_json::from_value(json!({ "metadata": { "name": "a", "namespace": "ns", "uid": "u" } })).unwrap();
        let sign: TokenSigner =
            Arc::new(|t| Ok(format!("{}/{}/{}/{}", t.namespace, t.secret, t.account, t.account_uid)));
        let fill = |data: Value| -> Option<Secret> {
            let metadata = json!({ "name": "s", "namespace": "ns", "annotations": { ACCOUNT: "a" } });
            let secret: Secret = serde_json::from_value(json!({ "metadata": metadata, "data": data })).unwrap();
            filled(&secret, &account, "pem", &sign).unwrap()
        };
        let text = |value: &str| ByteString(value.into());
        let empty = fill(Value::Null).unwrap();
        assert_eq!(annotation(&empty, ACCOUNT_UID), "u");
        let data = empty.data.unwrap();
        assert_eq!(
            (&data["token"], &data["namespace"], &data["ca.crt"]),
            (&text("ns/s/a/u"), &text("ns"), &text("pem"))
        );
        assert!(fill(json!(data)).is_none());
        let old = fill(json!({ "token": text("mine"), "namespace": text("ns"), "ca.crt": text("old") })).unwrap();
        assert_eq!(old.data.unwrap()["token"], text("mine"), "the token stays; the CA is updated");
    }
}
