//! The user of a story, who has a namespace and pauses before each write.

use std::sync::Arc;
use std::time::Duration;

use api_fixture::Answer;
use apimachinery::meta::ObjectExt as _;
use rand::Rng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::kubelets::Kubelets;
use super::network::SLOWEST;
use super::server::Server;
use super::state::group_of;

/// A pause is a random part of one of these: the user is a script, or as slow as the network.
const PACES: [Duration; 3] = [Duration::from_millis(10), Duration::from_millis(300), SLOWEST];

pub struct User {
    pub namespace: String,
    pub random: StdRng,
    pub kubelets: Arc<Kubelets>,
    server: Arc<Server>,
    names: u32,
}

impl User {
    pub fn new(namespace: &str, random: StdRng, server: Arc<Server>, kubelets: Arc<Kubelets>) -> Self {
        Self { namespace: namespace.to_owned(), random, kubelets, server, names: 0 }
    }

    /// A name that this user has not used before.
    pub fn new_name(&mut self) -> String {
        self.names += 1;
        format!("n{}", self.names)
    }

    /// A number below `limit`. It takes one random number whatever the limit, so that later steps do not depend on that.
    pub fn below(&mut self, limit: usize) -> usize {
        self.random.random::<u32>() as usize % limit.max(1)
    }

    pub fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// The whole path of `plural` or `plural/name` in the user's namespace. Other paths begin with a slash.
    fn path(&self, path: &str) -> String {
        match path.split('/').next().unwrap() {
            "" => path.to_owned(),
            plural => format!("{}/namespaces/{}/{path}", group_of(plural), self.namespace),
        }
    }

    pub async fn send(&mut self, method: &str, path: &str, body: &Value) -> Answer {
        let pace = *PACES.choose(&mut self.random).unwrap();
        tokio::time::sleep(pace.mul_f64(self.random.random())).await;
        self.server.send(method, &self.path(path), body).await
    }

    /// Returns whether the write was done. Otherwise the answer must have the code `refusal`.
    pub async fn attempt(&mut self, method: &str, path: &str, body: &Value, refusal: u16) -> bool {
        let answer = self.send(method, path, body).await;
        assert!(answer.code < 300 || answer.code == refusal, "{method} {path}: {answer:?}");
        answer.code < 300
    }

    pub async fn create(&mut self, path: &str, object: &Value) -> Value {
        self.send("POST", path, object).await.expect(201)
    }

    pub async fn create_namespace(&mut self) {
        self.create("/api/v1/namespaces", &json!({ "metadata": { "name": self.namespace } })).await;

        // Pods are refused without it. While all nodes arrive, each refusal would double a DaemonSet's backoff.
        let account = json!({ "metadata": { "name": "default" } });
        let answer = self.server.send("POST", &self.path("serviceaccounts"), &account).await;
        assert!([201, 409].contains(&answer.code), "{answer:?}");
    }

    pub async fn merge(&mut self, path: &str, patch: &Value) {
        self.send("PATCH", path, patch).await.expect(200);
    }

    pub async fn delete(&mut self, path: &str, policy: &str) {
        self.send("DELETE", path, &json!({ "propagationPolicy": policy })).await.expect(200);
    }

    pub async fn list(&self, plural: &str) -> Vec<Value> {
        self.server.list(&self.path(plural)).await
    }

    /// The path of a random pod that is not being deleted.
    pub async fn some_pod(&mut self) -> Option<String> {
        let mut pods = self.list("pods").await;
        pods.retain(|pod| !pod.is_deleting());
        pods.get(self.below(pods.len())).map(|pod| format!("pods/{}", pod.name()))
    }

    /// Deletes a random pod, if there is one and nobody else is quicker.
    pub async fn delete_some_pod(&mut self) {
        if let Some(pod) = self.some_pod().await {
            self.attempt("DELETE", &pod, &Value::Null, 404).await;
        }
    }
}
