//! Clients that note all that they see. Each request goes to a random server, also to one that is cut off.

mod namespaces;
mod registers;
mod watchers;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::Result;
use apimachinery::meta::ObjectExt as _;
use futures::future::join_all;
use histories::client::Record;
use histories::watch::Watcher;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::api::Api;
use crate::cluster::Cluster;
use crate::random::seeded;

const REGISTER_CLIENTS: u32 = 2;
const REGISTERS: usize = 2;
pub const WATCHERS: usize = 2;

#[derive(Clone, Default)]
pub struct Observations {
    pub record: Record,
    pub watchers: Vec<Watcher>,
    /// Each server that did not know a namespace after its creation, with that namespace.
    pub denied_namespaces: Vec<(String, String)>,
}

/// Each round has its own.
pub struct Clients<'a> {
    cluster: &'a Cluster,
    namespace: String,
    /// The revision before the first register.
    first_revision: u64,
    /// Gives each new namespace its own name.
    counter: Cell<u64>,
    pub seen: RefCell<Observations>,
}

fn revision_of(object: &Value) -> u64 {
    histories::client::revision_of(object).expect("a revision")
}

impl<'a> Clients<'a> {
    pub async fn start(cluster: &'a Cluster, api: &Api, round: usize) -> Result<Self> {
        let namespace = json!({ "metadata": { "name": format!("clients-{round}") } });
        let namespace = api.send("POST", "/api/v1/namespaces", &namespace).await?;
        Ok(Self {
            cluster,
            namespace: namespace.name().to_owned(),
            first_revision: revision_of(&namespace),
            counter: Cell::default(),
            seen: RefCell::new(Observations { record: Record::new(REGISTERS), ..Observations::default() }),
        })
    }

    /// Never returns.
    pub async fn work(&self, seed: u64) {
        let registers =
            join_all((0..REGISTER_CLIENTS).map(|number| self.use_registers(seeded((seed, "client", number)))));
        let namespaces = self.use_new_namespaces(seeded((seed, "namespaces")));
        tokio::join!(registers, namespaces);
    }

    /// Never returns.
    pub async fn watch(&self, seed: u64) {
        join_all((0..WATCHERS).map(|number| self.follow_registers(number, seeded((seed, "watcher", number))))).await;
    }

    fn maps(&self) -> String {
        format!("/api/v1/namespaces/{}/configmaps", self.namespace)
    }

    fn tick(&self) -> u64 {
        self.counter.replace(self.counter.get() + 1)
    }

    /// Pauses for up to this time, and chooses a server.
    async fn next_server(&self, pause: Duration, random: &mut StdRng) -> &Api {
        tokio::time::sleep(pause.mul_f64(random.random())).await;
        let servers = self.cluster.servers();
        self.cluster.api_of(&servers[random.random_range(0..servers.len())])
    }
}
