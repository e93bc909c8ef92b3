//! Grows every list, map, string and nesting up to the body limit, against a server with 512 MB. The scenario checks a
//! sample for answers and a restart; `hack/bench growth` sends all, and measures too. `SEED` selects other objects.

mod cases;
pub mod small_servers;
pub mod teams;

use anyhow::{Context as _, ensure};
use http_body_util::BodyExt as _;
use schema::fill::{FillShape, ObjectGenerator};

pub use self::cases::Case;
use self::cases::expand;
use crate::hosts::{self, Host, traffic};
use crate::kubectl::eventually;

pub const WEB_IP: &str = "10.43.0.80";
const MEMORY: u64 = 512 << 20;
pub const BODY_MAX: usize = 3 << 20;
const PATH_MAX: usize = 60_000;
/// The number of the kinds' fields that the scenario grows.
const SAMPLE: usize = 25;
const DEFAULT_SEED: u64 = 29;

/// All cases: the written ones, and `sample` random fields of kinds, or all of them.
pub fn cases(sample: Option<usize>) -> anyhow::Result<Vec<Case>> {
    let seed = testkit::seed(DEFAULT_SEED);
    let mut random = ObjectGenerator::new(seed, FillShape::Canonical);
    let mut fields = cases::of_kinds(&mut random);
    println!("{} fields of kinds", fields.len());
    if let Some(sample) = sample {
        fields.sort_by_cached_key(|_| random.number());
        fields.truncate(sample);
    }
    fields.extend(cases::written(include_str!("cases.txt"))?);
    Ok(fields)
}

/// Starts a server with an application, and the objects that the cases change.
pub fn start(host: &mut Host) -> anyhow::Result<()> {
    host.limit_memory(MEMORY)?;
    host.launch("server")?;
    let k = host.kubectl()?;
    hosts::wait_nodes(&k, std::slice::from_mut(host), 1)?;
    k.apply(include_str!("objects.yaml"))?;
    eventually(|| k.apply("{apiVersion: toys.example/v1, kind: Toy, metadata: {name: one}, spec: {free: {}}}"))?;
    eventually(|| traffic::ask(&host.address, 80)).map(drop)
}

/// The server starts again with all that it has stored, and can delete it.
pub fn restart(host: &mut Host) -> anyhow::Result<()> {
    host.check_alive()?;
    host.kill()?;
    host.relaunch()?;
    let k = host.kubectl()?;
    k.until_ok("get --raw /readyz")?;
    eventually(|| traffic::ask(&host.address, 80))?;
    k.run("delete toys,validatingadmissionpolicies --all --wait=false")?;
    host.check_alive()
}

pub struct Sender {
    runtime: tokio::runtime::Runtime,
    client: kube::Client,
    /// The user to impersonate.
    user: Option<&'static str>,
}

impl Sender {
    pub fn new(host: &Host) -> anyhow::Result<Self> {
        // Each sender writes the same kubeconfig.
        static WRITING: std::sync::Mutex<()> = std::sync::Mutex::new(());
        let _turn = WRITING.lock();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = runtime.block_on(crate::kube_client(&host.kubeconfig_at(&host.address)?))?;
        Ok(Self { runtime, client, user: None })
    }

    /// Returns the status. An error of the server, or no response, is an error.
    pub fn send(&self, case: &Case, count: usize) -> anyhow::Result<u16> {
        self.exchange(case, count).map(|(status, _)| status)
    }

    /// Also returns the start of the response.
    fn exchange(&self, case: &Case, count: usize) -> anyhow::Result<(u16, String)> {
        static NUMBER: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);
        let name = format!("n{}x", NUMBER.fetch_add(1, std::sync::atomic::Ordering::Relaxed));
        let [path, body] = [&case.path, &case.body].map(|text| expand(&text.replace("NAME", &name), count));
        let body = if case.method == "GET" { Vec::new() } else { body.into_bytes() };
        let mut request = hyper::Request::builder().method(case.method.as_str()).uri(path);
        if let Some(user) = self.user {
            request = request.header("impersonate-user", user);
        }
        let request = request.header("content-type", &case.content_type).body(body.into())?;
        let exchange = async {
            let (head, body) = match self.client.send(request).await {
                // This client reads 100 headers. Like Kubernetes, the server may send that many warnings alone.
                Err(error) if format!("{error:?}").contains("TooLarge") => return Ok((200, String::new())),
                response => response?.into_parts(),
            };
            let body = body.collect().await?.to_bytes();
            let text = String::from_utf8_lossy(&body[..body.len().min(300)]).into_owned();
            ensure!(head.status.as_u16() < 500, "{text}");
            Ok((head.status.as_u16(), text))
        };
        self.runtime.block_on(exchange).with_context(|| format!("{} with {count} parts", case.name))
    }

    /// Sends a case with a body of this size, and then smaller ones until the size is no longer the reason for a refusal. Returns
    /// the last count.
    pub fn send_largest(&self, case: &Case, bytes: usize) -> anyhow::Result<usize> {
        let mut count = largest_count(case, bytes);
        while self.send(case, count)? == 413 && count > 1 {
            count /= 2;
        }
        Ok(count)
    }
}

/// The number of parts with which a request has about this size.
fn largest_count(case: &Case, bytes: usize) -> usize {
    let (template, limit) = if case.method == "GET" { (&case.path, PATH_MAX) } else { (&case.body, bytes) };
    // Numbers have at most seven digits.
    let widest = template.replace('#', "0000000");
    let fixed = expand(&widest, 0).len();
    (limit - fixed - 100).checked_div(expand(&widest, 1).len() - fixed).unwrap_or(1)
}

pub fn is_contained() -> anyhow::Result<()> {
    hosts::explained(vec![Host::start("server-1", 1)?], |hosts| {
        start(&mut hosts[0])?;
        let sender = Sender::new(&hosts[0])?;
        cases(Some(SAMPLE))?.iter().try_for_each(|case| sender.send_largest(case, BODY_MAX).map(drop))?;
        restart(&mut hosts[0])
    })
}
