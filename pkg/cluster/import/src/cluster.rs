//! Requests to one of the two clusters. Objects that are copied stay JSON, so that they keep the fields of any version.

use std::path::Path;
use std::time::{Duration, Instant};

use apimachinery::meta::ObjectExt as _;
use client::{Client, Detail, percent_encode, raw};
use futures::TryStreamExt as _;
use kube::api::ListParams;
use serde_json::Value;

use crate::error::ImportError;

/// A parsed object takes ten times its size, and a CustomResourceDefinition can have a megabyte.
const PAGE: u32 = 16;
const REQUEST_LIMIT: Duration = Duration::from_secs(120);
/// A command waits for a few things at a time, so it asks again instead of keeping watches.
const PAUSE: Duration = Duration::from_millis(250);

pub struct ClusterApi {
    pub(crate) client: Client,
    /// For exec.
    pub(crate) upgrades: Client,
    /// Its kubeconfig, for messages.
    pub(crate) name: String,
}

impl ClusterApi {
    pub async fn connect(kubeconfig: &Path) -> Result<Self, ImportError> {
        Ok(Self {
            client: client::from_kubeconfig(kubeconfig).await.map_err(ImportError::Kubeconfig)?,
            upgrades: client::from_kubeconfig_for_upgrades(kubeconfig).await.map_err(ImportError::Kubeconfig)?,
            name: format!("the cluster of {}", kubeconfig.display()),
        })
    }

    pub(crate) fn failed(&self, error: kube::Error) -> ImportError {
        ImportError::Api { server: self.name.clone(), error: Box::new(error) }
    }

    pub(crate) async fn answer<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<T, ImportError> {
        let answer = tokio::time::timeout(REQUEST_LIMIT, request).await;
        answer.unwrap_or_else(|late| Err(kube::Error::Service(late.into()))).map_err(|error| self.failed(error))
    }

    pub async fn get(&self, path: &str) -> Result<Value, ImportError> {
        let text = self.answer(raw::get(&self.client, path)).await?;
        apimachinery::tree::parse_text(&text).map_err(|error| self.failed(kube::Error::SerdeError(error)))
    }

    /// `None` if the object or its kind does not exist.
    pub async fn find(&self, path: &str) -> Result<Option<Value>, ImportError> {
        match self.get(path).await {
            Err(error) if error.code() == Some(404) => Ok(None),
            found => found.map(Some),
        }
    }

    /// The objects of a collection, each with its kind.
    pub async fn list(&self, path: &str) -> Result<Vec<Value>, ImportError> {
        let mut objects = Vec::new();
        self.visit(path, ListParams::default(), Detail::Whole, &mut |object| objects.push(object)).await?;
        Ok(objects)
    }

    /// The same, for a caller that keeps only a part of each object.
    pub async fn visit(
        &self,
        path: &str,
        selection: ListParams,
        detail: Detail,
        visit: &mut dyn FnMut(Value),
    ) -> Result<(), ImportError> {
        let mut pages = client::pages(&self.client, path, selection.limit(PAGE), detail);
        while let Some(mut page) = self.answer(pages.try_next()).await? {
            let kind = page.kind().strip_suffix("List").unwrap_or_default().to_owned();
            let Value::Array(items) = page["items"].take() else { continue };
            for mut object in items {
                if object["kind"].is_null() {
                    (object["apiVersion"], object["kind"]) = (page["apiVersion"].clone(), kind.as_str().into());
                }
                visit(object);
            }
        }
        Ok(())
    }

    /// PATCH sends a merge patch.
    pub async fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value, ImportError> {
        self.answer(raw::send(&self.client, method, path, body)).await
    }
}

/// The path of an object in a collection. The names of roles may have any character but a slash.
pub(crate) fn member(collection: &str, name: &str) -> String {
    let mut path = format!("{collection}/");
    percent_encode(name, &mut path);
    path
}

/// `Kind namespace/name`, for people.
pub fn describe(object: &Value) -> String {
    format!("{} {}", object.kind(), client::ObjectKey::new(object.namespace(), object.name()))
}

/// The state of something that the import waits for.
pub enum Awaited<T> {
    Ready(T),
    /// With what is missing.
    Pending(String),
}

pub async fn wait_for<T>(
    limit: Duration,
    mut look: impl AsyncFnMut() -> Result<Awaited<T>, ImportError>,
) -> Result<T, ImportError> {
    let started = Instant::now();
    loop {
        match look().await? {
            Awaited::Ready(value) => return Ok(value),
            Awaited::Pending(missing) if started.elapsed() > limit => return Err(ImportError::Timeout(missing)),
            // Long waits ask less often.
            Awaited::Pending(_) => tokio::time::sleep((started.elapsed() / 10).clamp(PAUSE, 20 * PAUSE)).await,
        }
    }
}
