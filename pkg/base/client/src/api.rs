//! Reads and writes the objects of one collection. It follows `kube::Api`, which compiles each request anew for each
//! kind and crate.

use std::marker::PhantomData;

use apimachinery::json;
use futures::future::BoxFuture;
use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::{DynamicResourceScope, ListMeta, NamespaceResourceScope, PartialObjectMeta, Request};
use kube::{Client, Resource};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::answer::{Answer, IfFound, Prepared};
use crate::cached::{ListWatchSource, null_as_empty};

/// A collection of objects of the kind `K`.
pub struct Api<K> {
    client: Client,
    requests: Request,
    kind: PhantomData<fn() -> K>,
}

/// The answer to a list, or one page of it.
#[derive(Debug, Deserialize)]
#[serde(bound = "K: Deserialize<'de>")]
pub struct ObjectList<K> {
    #[serde(default)]
    pub metadata: ListMeta,
    #[serde(deserialize_with = "null_as_empty")]
    pub items: Vec<K>,
}

impl<K> ObjectList<K> {
    pub fn iter(&self) -> std::slice::Iter<'_, K> {
        self.items.iter()
    }
}

impl<K> IntoIterator for ObjectList<K> {
    type Item = K;
    type IntoIter = std::vec::IntoIter<K>;

    fn into_iter(self) -> Self::IntoIter {
        self.items.into_iter()
    }
}

impl<K> Clone for Api<K> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), requests: self.requests.clone(), kind: PhantomData }
    }
}

impl<K: Resource<DynamicType: Default>> Api<K> {
    /// The objects of a kind without namespaces, or those of all namespaces.
    pub fn all(client: Client) -> Self {
        Self::at(client, None, &K::DynamicType::default())
    }

    pub fn namespaced(client: Client, namespace: &str) -> Self
    where
        K: Resource<Scope = NamespaceResourceScope>,
    {
        Self::at(client, Some(namespace), &K::DynamicType::default())
    }
}

impl<K: Resource> Api<K> {
    /// Like [`Self::all`], for a kind that is only known at run time.
    pub fn all_with(client: Client, kind: &K::DynamicType) -> Self {
        Self::at(client, None, kind)
    }

    pub fn namespaced_with(client: Client, namespace: &str, kind: &K::DynamicType) -> Self
    where
        K: Resource<Scope = DynamicResourceScope>,
    {
        Self::at(client, Some(namespace), kind)
    }

    fn at(client: Client, namespace: Option<&str>, kind: &K::DynamicType) -> Self {
        let requests = collection(&K::group(kind), &K::version(kind), &K::plural(kind), namespace);
        Self { client, requests, kind: PhantomData }
    }
}

impl<K> Api<K> {
    pub fn get(&self, name: &str) -> Answer<K> {
        self.send(self.requests.get(name, &GetParams::default()))
    }

    /// `None` if the object does not exist.
    pub fn get_opt(&self, name: &str) -> IfFound<K> {
        self.get(name).if_found()
    }

    pub fn get_metadata(&self, name: &str) -> Answer<PartialObjectMeta> {
        self.send(self.requests.get_metadata(name, &GetParams::default()))
    }

    pub fn get_metadata_opt(&self, name: &str) -> IfFound<PartialObjectMeta> {
        self.get_metadata(name).if_found()
    }

    pub fn list(&self, parameters: &ListParams) -> Answer<ObjectList<K>> {
        self.send(self.requests.list(parameters))
    }

    pub fn list_metadata(&self, parameters: &ListParams) -> Answer<ObjectList<PartialObjectMeta>> {
        self.send(self.requests.list_metadata(parameters))
    }

    pub fn patch(&self, name: &str, parameters: &PatchParams, patch: &Patch<impl Serialize>) -> Answer<K> {
        self.send(self.requests.patch(name, parameters, patch))
    }

    pub fn patch_status(&self, name: &str, parameters: &PatchParams, patch: &Patch<impl Serialize>) -> Answer<K> {
        self.send(self.requests.patch_subresource("status", name, parameters, patch))
    }

    pub fn patch_metadata(
        &self,
        name: &str,
        parameters: &PatchParams,
        patch: &Patch<impl Serialize>,
    ) -> Answer<PartialObjectMeta> {
        self.send(self.requests.patch_metadata(name, parameters, patch))
    }

    pub fn delete(&self, name: &str, parameters: &DeleteParams) -> BoxFuture<'static, Result<(), kube::Error>> {
        self.send::<()>(self.requests.delete(name, parameters)).unread()
    }

    pub fn delete_collection(
        &self,
        parameters: &DeleteParams,
        selection: &ListParams,
    ) -> BoxFuture<'static, Result<(), kube::Error>> {
        self.send::<()>(self.requests.delete_collection(parameters, selection)).unread()
    }

    fn send<T>(&self, request: Built) -> Answer<T> {
        Answer::of(&self.client, prepared(request))
    }
}

impl<K: Serialize> Api<K> {
    pub fn create(&self, parameters: &PostParams, object: &K) -> Answer<K> {
        self.write(WriteTarget::Collection, parameters, object)
    }

    pub fn replace(&self, name: &str, parameters: &PostParams, object: &K) -> Answer<K> {
        self.write(WriteTarget::Object(name), parameters, object)
    }

    pub fn replace_status(&self, name: &str, parameters: &PostParams, object: &K) -> Answer<K> {
        self.replace_subresource("status", name, parameters, object)
    }

    pub fn replace_subresource(&self, subresource: &str, name: &str, parameters: &PostParams, object: &K) -> Answer<K> {
        self.write(WriteTarget::Subresource { name, subresource }, parameters, object)
    }

    fn write(&self, target: WriteTarget<'_>, parameters: &PostParams, object: &K) -> Answer<K> {
        Answer::of(&self.client, write_request(&self.requests, target, parameters, json::to_value(object)))
    }
}

type Built = Result<http::Request<Vec<u8>>, kube::core::request::Error>;

#[derive(Clone, Copy)]
enum WriteTarget<'a> {
    Collection,
    Object(&'a str),
    Subresource { name: &'a str, subresource: &'a str },
}

fn collection(group: &str, version: &str, plural: &str, namespace: Option<&str>) -> Request {
    Request::new(ListWatchSource::at(group, version, plural, namespace).path)
}

fn prepared(request: Built) -> Prepared {
    request.map_err(kube::Error::BuildRequest)
}

fn write_request(
    requests: &Request,
    target: WriteTarget<'_>,
    parameters: &PostParams,
    object: serde_json::Result<Value>,
) -> Prepared {
    let body = object.and_then(|object| serde_json::to_vec(&object)).map_err(kube::Error::SerdeError)?;

    prepared(match target {
        WriteTarget::Collection => requests.create(parameters, body),
        WriteTarget::Object(name) => requests.replace(name, parameters, body),
        WriteTarget::Subresource { name, subresource } => {
            requests.replace_subresource(subresource, name, parameters, body)
        }
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::client::Body;

    use super::*;

    /// A collection whose server expects this method and target, and gives this answer.
    fn maps(expected: &'static str, code: u16, answer: &'static str) -> Api<ConfigMap> {
        let server = tower::service_fn(move |request: http::Request<Body>| async move {
            let target = request.uri().path().replace("/api/v1/namespaces/n/configmaps", "maps");
            assert_eq!(format!("{} {target}", request.method()), expected);
            let response = http::Response::builder().status(code).body(Body::from(answer.as_bytes().to_vec()));
            Ok::<_, Infallible>(response.unwrap())
        });
        Api::namespaced(Client::new(server, "default"), "n")
    }

    #[tokio::test]
    async fn only_a_missing_object_is_none() {
        let get = |code, answer| maps("GET maps/a", code, answer).get_opt("a");

        assert!(get(200, r#"{"metadata":{"name":"a"}}"#).await.unwrap().is_some());
        assert!(get(404, r#"{"kind":"Status","code":404,"reason":"NotFound"}"#).await.unwrap().is_none());
        assert!(matches!(get(403, r#"{"kind":"Status","code":403}"#).await, Err(kube::Error::Api(_))));
        assert!(matches!(get(200, "[").await, Err(kube::Error::SerdeError(_))));
    }

    #[tokio::test]
    async fn a_list_may_have_null_for_its_items() {
        let api = maps("GET maps", 200, r#"{"metadata":{"continue":"c"},"items":null}"#);

        let list = api.list(&ListParams::default()).await.unwrap();

        assert_eq!((list.items.len(), list.metadata.continue_.as_deref()), (0, Some("c")));
    }

    #[tokio::test]
    async fn an_unread_answer_still_reports_a_refusal() {
        let write = |code| {
            maps("PUT maps/a/status", code, "no JSON").replace_status(
                "a",
                &PostParams::default(),
                &ConfigMap::default(),
            )
        };

        assert!(write(200).unread().await.is_ok());
        assert!(matches!(write(409).unread().await, Err(kube::Error::Api(status)) if status.code == 409));
    }
}
