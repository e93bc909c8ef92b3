//! Implements the readers of authentication and admission with the registry: the newest state of this process.

mod cache;

use std::sync::Arc;

use admission::{AccessDecision, AccessRequest};
use apimachinery::compact::{JsonCursor, unescape};
use apimachinery::meta::ObjectExt as _;
use apimachinery::time::parse_seconds;
use apimachinery::{ApiResult, GroupResource, UserInfo};
use async_trait::async_trait;
use auth::RequestAttributes;
use auth::authn::bootstrap_token::{Data, SECRET_PREFIX, SECRET_TYPE};
use auth::authz::{Authorizer, Decision};
use auth::token::{BoundObject, BoundObjectLister, INVALID_SINCE, LAST_USED};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_base::task::spawn;
use registry::Registry;
use serde_json::{Value, json};

use self::cache::AdmissionCache;
use crate::controllers::LoopbackWriter;

/// Reads the objects that tokens are bound to.
pub struct TokenLister(pub Arc<Registry>);

impl TokenLister {
    fn read(&self, plural: &str, namespace: &str, name: &str) -> Option<Value> {
        self.0.read("", plural, namespace, name)
    }

    /// Reads only what tokens are compared with, because this happens for every request.
    fn bound(&self, plural: &str, namespace: &str, name: &str) -> Option<BoundObject> {
        let stored = self.0.read_stored("", plural, namespace, name)?;
        let mut cursor = JsonCursor::new(stored.body());
        cursor.find("metadata")?;

        let mut uid = None;
        let mut deleted = None;
        cursor.fields(|cursor, field| {
            let mut value = JsonCursor::new(cursor.skip()?);
            match field {
                b"uid" => uid = value.string().and_then(unescape),
                b"deletionTimestamp" => deleted = value.string().and_then(unescape),
                _ => {}
            }
            Some(())
        })?;

        let deletion_timestamp = deleted.and_then(|text| parse_seconds(&text));
        Some(BoundObject { uid: uid?.into_owned(), deletion_timestamp, ..BoundObject::default() })
    }
}

impl BoundObjectLister for TokenLister {
    fn service_account(&self, namespace: &str, name: &str) -> Option<BoundObject> {
        self.bound("serviceaccounts", namespace, name)
    }

    fn pod(&self, namespace: &str, name: &str) -> Option<BoundObject> {
        self.bound("pods", namespace, name)
    }

    fn secret(&self, namespace: &str, name: &str) -> Option<BoundObject> {
        let object = self.read("secrets", namespace, name)?;
        let token = STANDARD.decode(object.str_at("data/token")).unwrap_or_default();
        let deletion_timestamp = parse_seconds(object.meta_str("deletionTimestamp"));
        let label = |name: &str| object["metadata"]["labels"][name].as_str().unwrap_or_default();
        let last_used = label(LAST_USED).to_owned();
        let is_invalid = !label(INVALID_SINCE).is_empty();
        Some(BoundObject { uid: object.uid().to_owned(), deletion_timestamp, token, last_used, is_invalid })
    }

    fn node(&self, name: &str) -> Option<BoundObject> {
        self.bound("nodes", "", name)
    }

    fn note_use(&self, namespace: &str, secret: &str, day: String) {
        let registry = self.0.clone();
        let object = json!({ "metadata": { "namespace": namespace, "name": secret } });
        spawn(async move {
            if let Err(error) = LoopbackWriter::new(&registry).label("", "secrets", object, LAST_USED, &day).await {
                tracing::warn!(%error, "cannot write the day of a token's last use");
            }
        });
    }
}

impl auth::authn::BootstrapLister for TokenLister {
    fn bootstrap_token(&self, id: &str) -> Option<Data> {
        let secret = self.read("secrets", "kube-system", &format!("{SECRET_PREFIX}{id}"))?;
        let usable = secret.str_at("type") == SECRET_TYPE && secret.meta_str("deletionTimestamp").is_empty();
        usable.then(|| data_of(&secret))
    }

    fn join_tokens(&self) -> Option<Data> {
        self.read("secrets", "kube-system", auth::authn::join_token::SECRET).map(|secret| data_of(&secret))
    }
}

/// The decoded data of a Secret, without binary values.
fn data_of(secret: &Value) -> Data {
    let fields = secret.at("data").and_then(Value::as_object).into_iter().flatten();
    let text = |value: &Value| String::from_utf8(STANDARD.decode(value.as_str()?).ok()?).ok();
    fields.filter_map(|(key, value)| Some((key.clone(), text(value)?))).collect()
}

/// Reads objects for admission.
pub struct AdmissionReader {
    registry: Arc<Registry>,
    cache: AdmissionCache,
}

impl AdmissionReader {
    pub fn new(registry: Arc<Registry>) -> Self {
        Self { cache: AdmissionCache::new(&registry), registry }
    }
}

#[async_trait]
impl admission::ObjectReader for AdmissionReader {
    fn get(&self, resource: &GroupResource, namespace: &str, name: &str) -> Option<Arc<Value>> {
        match self.cache.of(resource) {
            Some(kind) => kind.get(&self.registry, namespace, name),
            None => self.registry.read(&resource.group, &resource.resource, namespace, name).map(Arc::new),
        }
    }

    fn list(&self, resource: &GroupResource, namespace: &str) -> Vec<Arc<Value>> {
        match self.cache.of(resource) {
            Some(kind) => kind.list(&self.registry, namespace),
            None => self.scan(resource, namespace).collect(),
        }
    }

    fn scan(&self, resource: &GroupResource, namespace: &str) -> Box<dyn Iterator<Item = Arc<Value>>> {
        let stored = self.registry.read_all(&resource.group, &resource.resource, namespace);
        Box::new(stored.into_iter().map(|one| Arc::new(one.decode())))
    }

    fn count(&self, resource: &GroupResource, namespace: &str) -> usize {
        self.registry.count_in(&resource.group, &resource.resource, namespace)
    }

    fn resource_of_kind(&self, group: &str, kind: &str) -> Option<admission::ResourceOfKind> {
        let catalogue = self.registry.catalogue();
        let resource = catalogue.of_kind(group, kind)?;
        Some(admission::ResourceOfKind { plural: resource.plural.to_owned(), is_namespaced: resource.namespaced })
    }

    fn list_containing(&self, resource: &GroupResource, text: &str) -> Vec<Arc<Value>> {
        let mut stored = self.registry.read_all(&resource.group, &resource.resource, "");
        stored.retain(|one| std::str::from_utf8(one.body()).is_ok_and(|json| json.contains(text)));
        stored.iter().map(|one| Arc::new(one.decode())).collect()
    }

    fn label(&self, resource: &GroupResource, namespace: &str, name: &str, label: &str) -> Option<String> {
        let row = self.registry.built_in().resource(&resource.group, &resource.resource)?;
        let stored = self.registry.get(row, namespace, name).ok()?;
        stored.attributes().label(label).map(str::to_owned)
    }

    async fn catch_up(&self) -> ApiResult<bool> {
        self.registry.catch_up().await
    }
}

/// Checks permissions for admission.
pub struct AdmissionAuthorizer(pub Arc<dyn Authorizer>);

impl admission::Authorizer for AdmissionAuthorizer {
    fn is_allowed(&self, asked: &admission::PermissionCheck<'_>) -> bool {
        let attributes = RequestAttributes::resource(asked.user, asked.verb, asked.group, asked.resource)
            .sub(asked.subresource)
            .in_namespace(asked.namespace)
            .named(asked.name);
        self.0.authorize(&attributes).is_allowed()
    }

    fn authorize(&self, user: &UserInfo, access: &AccessRequest) -> AccessDecision {
        let account = access.service_account.as_ref().map(|(namespace, name)| {
            let own = format!("system:serviceaccounts:{namespace}");
            UserInfo::new(format!("system:serviceaccount:{namespace}:{name}"), ["system:serviceaccounts", own.as_str()])
        });
        let user = account.as_ref().unwrap_or(user);
        let attributes = if access.path.is_empty() {
            RequestAttributes {
                field_selector: access.field_selector.as_deref().unwrap_or_default(),
                ..RequestAttributes::resource(user, &access.verb, &access.group, &access.resource)
                    .sub(&access.subresource)
                    .in_namespace(&access.namespace)
                    .named(&access.name)
            }
        } else {
            RequestAttributes::non_resource(user, &access.verb, &access.path)
        };
        let (allowed, reason) = match self.0.authorize(&attributes) {
            Decision::Allow(reason) => (true, reason.to_string()),
            Decision::Deny(reason) | Decision::NoOpinion(reason) => (false, reason),
        };
        AccessDecision { allowed, reason, error: None }
    }
}
