//! The environment of a test: clients of the running cluster and a separate namespace.

use std::cell::RefCell;

use kube::Client;
use serde_json::{Value, json};
use testkit::TestNotes;

use crate::kinds::{Kind, NAMESPACE, OF_EVERYBODY, SERVICE_ACCOUNT};
use crate::kubectl::Kubectl;
use crate::must::is_refusal;
use crate::resource::Resource;

/// Maximum length of a name, so that a suffix still fits into a label value of 63 characters.
const UNIQUE_MAX: usize = 50;

/// Returns the name for a test's objects, shortened to fit into a label.
pub fn unique(test: &str) -> String {
    let mut unique = test.replace("::", "-").replace('_', "-");
    unique.truncate(UNIQUE_MAX);
    unique.trim_end_matches('-').to_owned()
}

/// The cluster as one test sees it.
pub struct Cluster {
    pub client: Client,
    kubectl: Kubectl,
    /// The test's namespace. It is also the value of the label `conformance` on the test's objects, and the prefix of
    /// their names outside of namespaces.
    pub unique: String,
    pub(crate) notes: RefCell<TestNotes>,
}

impl Cluster {
    /// Creates the namespace of the test `module::function`.
    pub async fn prepare(client: Client, kubectl: Kubectl, test: &str) -> anyhow::Result<Self> {
        let cluster = Self { client, kubectl, unique: unique(test), notes: RefCell::default() };
        cluster.namespace(&cluster.unique).await?;
        Ok(cluster)
    }

    /// Reports a part that this cluster cannot run. The test then counts as skipped, unless it fails.
    pub fn skip(&self, part: &str) {
        self.notes.borrow_mut().skipped.push(part.to_owned());
    }

    /// Creates another namespace that is removed after the test, and waits for the account that pods need.
    pub async fn namespace(&self, name: &str) -> anyhow::Result<Value> {
        let object = json!({"metadata": {"name": name, "labels": self.labels()}});
        let created = self.of(NAMESPACE).create(&object).await?;
        self.within(SERVICE_ACCOUNT, name).until("default", "every namespace MUST have an account", |_| true).await?;
        Ok(created)
    }

    /// Removes all namespaces of the test and its changes to the API.
    pub async fn clean(&self) -> anyhow::Result<()> {
        for kind in OF_EVERYBODY {
            match self.of(kind).items(&self.selector()).await {
                Ok(made) if made.is_empty() => {}
                // Older servers do not have all of these kinds.
                Err(error) if is_refusal(&error, 404) => {}
                made => {
                    made?;
                    self.of(kind).delete_collection(&self.selector()).await?;
                }
            }
        }
        let namespaces = self.of(NAMESPACE);
        for namespace in namespaces.items(&self.selector()).await? {
            if namespace["metadata"].get("deletionTimestamp").is_none() {
                namespaces.delete(namespace["metadata"]["name"].as_str().unwrap_or_default()).await?;
            }
        }
        Ok(())
    }

    /// Returns a client for the objects of a kind in the test's namespace, or in the cluster.
    pub fn of(&self, kind: Kind) -> Resource {
        self.within(kind, &self.unique)
    }

    /// Returns a client for the objects of a kind in another namespace.
    pub fn within(&self, kind: Kind, namespace: &str) -> Resource {
        Resource::new(&self.client, kind, kind.namespaced.then_some(namespace))
    }

    /// Returns a client for the objects of a kind in all namespaces.
    pub fn everywhere(&self, kind: Kind) -> Resource {
        Resource::new(&self.client, kind, None)
    }

    /// Returns the label of the test's objects.
    pub fn labels(&self) -> Value {
        json!({"conformance": self.unique})
    }

    /// Returns the selector for the test's objects.
    pub fn selector(&self) -> String {
        format!("conformance={}", self.unique)
    }

    /// Requests a path and returns the JSON response.
    pub async fn raw(&self, path: &str) -> anyhow::Result<Value> {
        self.request("GET", path, &[], Vec::new()).await
    }

    /// Sends a request and returns the JSON response.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> anyhow::Result<Value> {
        let mut request = http::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let outcome = self.client.request(request.body(body)?).await;
        anyhow::Context::with_context(outcome, || format!("{method} {path}"))
    }

    /// Sends a request and returns the response as text.
    pub async fn text(&self, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
        let request = http::Request::builder().method(method).uri(path).body(body.as_bytes().to_vec())?;
        anyhow::Context::with_context(self.client.request_text(request).await, || format!("{method} {path}"))
    }

    /// Runs kubectl in the test's namespace and returns its standard output.
    pub async fn kubectl(&self, line: &str) -> anyhow::Result<String> {
        self.blocking(line, |kubectl, line| kubectl.run(line)).await
    }

    /// Runs kubectl with `input` on standard input.
    pub async fn feed(&self, line: &str, input: &Value) -> anyhow::Result<String> {
        let input = input.to_string();
        self.blocking(line, move |kubectl, line| kubectl.feed(line, &input)).await
    }

    /// Runs a blocking function with kubectl on a separate thread.
    pub async fn blocking<T: Send + 'static>(
        &self,
        line: &str,
        work: impl FnOnce(&Kubectl, &str) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let kubectl = self.kubectl.clone();
        let line = format!("-n {} {line}", self.unique);
        tokio::task::spawn_blocking(move || work(&kubectl, &line)).await?
    }
}
