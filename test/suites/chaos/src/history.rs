//! Clients and watchers on all cores, while servers are killed, frozen and cut off.
//!
//! The simulation has many more faults, but its threads change only at system calls. This run finds the races in between.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use histories::client::{Knowledge, Record, Request, revision_of};
use histories::watch;
use hyper::Method;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use testkit::Wait;
use tokio::time::sleep;

use crate::caller::{Answer, Caller};
use crate::group::Group;
use crate::watching::{Watchers, create_namespace};

const CLIENTS: u64 = 12;
const REGISTERS: usize = 6;
const FAULTS_FOR: Duration = Duration::from_mins(2);
/// A client waits so long for a response before it tries another server.
const PATIENCE: Duration = Duration::from_secs(3);
/// A history with fewer operations proves nothing.
const OPERATIONS_MIN: usize = 1000;

/// What the clients share.
struct Load {
    path: String,
    record: Mutex<Record>,
    is_over: AtomicBool,
}

pub async fn run(seed: u64) -> anyhow::Result<()> {
    let group = Group::start(0).await?;
    let mut caller = group.caller(PATIENCE);
    let (path, from) = create_namespace(&mut caller).await?;
    let watchers = Watchers::start(&group, &path, from);
    let load = Arc::new(Load { path, record: Mutex::new(Record::new(REGISTERS)), is_over: AtomicBool::new(false) });

    let mut random = StdRng::seed_from_u64(seed);
    let clients = (0..CLIENTS).map(|_| load.clone().work(group.caller(PATIENCE), StdRng::from_rng(&mut random)));
    let clients = Vec::from_iter(clients.map(tokio::spawn));
    let begun = Instant::now();
    while begun.elapsed() < FAULTS_FOR {
        cause_fault(&group, &mut random).await?;
        sleep(Duration::from_millis(random.random_range(100..3_500))).await;
    }

    group.wait_voters(group.servers.len()).await?;
    load.is_over.store(true, Ordering::Relaxed);
    try_join_all(clients).await?;
    for server in 0..caller.servers() {
        Wait::polling().until(async || load.list(&mut group.caller(PATIENCE), server).await).await?;
    }

    let (watchers, mut violations) = watchers.finish(&mut caller).await?;
    let record = load.record.lock().clone();
    violations.extend(record.violations());
    violations.extend(watch::violations(&watchers, &record.writes));
    violations.extend(watch::differences(&watchers, &record.listings));
    testkit::summarize(&format!("{} operations, {} writes", record.known(), record.writes.len()));
    ensure!(record.known() >= OPERATIONS_MIN, "only {} operations had an outcome", record.known());
    ensure!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
    Ok(())
}

/// Half of the faults are meant for the leader. Returns when the fault has ended.
async fn cause_fault(group: &Group, random: &mut StdRng) -> anyhow::Result<()> {
    let (any, aims_at_leader) = (random.random_range(0..group.servers.len()), random.random::<bool>());
    let number = group.leader().await.filter(|_| aims_at_leader).unwrap_or(any);
    let (server, lasting) = (&group.servers[number], Duration::from_millis(random.random_range(200..6_000)));
    server.host.lock().check_alive()?;

    match random.random_range(0..3) {
        0 => {
            println!("{} is killed for {lasting:?}", server.name);
            server.host.lock().kill()?;
            sleep(lasting).await;
            group.launch(number)
        }
        1 => {
            println!("{} is frozen for {lasting:?}", server.name);
            server.host.lock().signal("STOP")?;
            sleep(lasting).await;
            server.host.lock().signal("CONT")
        }
        _ => {
            println!("{} is cut off for {lasting:?}", server.name);
            server.host.lock().run(&rules_against_servers(group))?;
            sleep(lasting).await;
            server.host.lock().run("nft delete table ip cut").map(drop)
        }
    }
}

/// The command that drops the packets of all servers but the machine's own. Clients still reach it.
fn rules_against_servers(group: &Group) -> String {
    let addresses = Vec::from_iter(group.servers.iter().map(|server| server.address.as_str())).join(",");
    let chain = "add table ip cut; add chain ip cut inbound { type filter hook input priority -300; }";
    format!("nft -- {chain}; add rule ip cut inbound iif != lo ip saddr {{ {addresses} }} drop")
}

impl Load {
    async fn work(self: Arc<Self>, mut caller: Caller, mut random: StdRng) {
        let mut knowledge = Knowledge::default();
        while !self.is_over.load(Ordering::Relaxed) {
            let request = self.record.lock().begin_any(&knowledge, random.random());
            let server = random.random_range(0..caller.servers());
            self.send(&mut caller, server, &request, &mut knowledge).await;
            sleep(Duration::from_millis(random.random_range(5..40))).await;
        }
    }

    async fn list(&self, caller: &mut Caller, server: usize) -> anyhow::Result<u64> {
        let request = self.record.lock().begin_list();
        let revision = self.send(caller, server, &request, &mut Knowledge::default()).await;
        revision.with_context(|| format!("server {} answers no list", server + 1))
    }

    /// Returns the revision in the response, if it has one.
    async fn send(&self, caller: &mut Caller, server: usize, request: &Request, known: &mut Knowledge) -> Option<u64> {
        let method = Method::from_bytes(request.method.as_bytes()).expect("a method");
        let body = if request.body.is_null() { String::new() } else { request.body.to_string() };
        let response = match caller.call(server, method, &format!("{}{}", self.path, request.suffix), body).await {
            Answer::Said(code, body) => Some((code, body)),
            // That is as good as a refusal, and each unknown outcome makes the check slower.
            Answer::Unsent => Some((503, serde_json::Value::Null)),
            Answer::Unknown => None,
        };

        let revision = response.as_ref().and_then(|(_, body)| revision_of(body));
        self.record.lock().end(request, response, known);
        revision
    }
}
