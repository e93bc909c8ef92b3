//! Clients that send requests at a steady rate, whether or not earlier ones were answered.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use e2e::hosts::application::{CLUSTER_IP, LOAD_BALANCER_IP, VIP};
use e2e::hosts::traffic;

/// The time between the requests of one kind of client.
pub const PERIOD: Duration = Duration::from_millis(40);
/// The clients run this long before the fault.
pub const LEAD: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq)]
pub enum Client {
    Service,
    Dns,
    LoadBalancer,
    IngressAtVip,
    IngressAtServer,
    IngressAtAgent,
}

impl Client {
    pub const ALL: [(Self, &str); 6] = [
        (Self::Service, "Service"),
        (Self::Dns, "DNS"),
        (Self::LoadBalancer, "LoadBalancer"),
        (Self::IngressAtVip, "Ingress at --vip"),
        (Self::IngressAtServer, "Ingress at a live server"),
        (Self::IngressAtAgent, "Ingress at a live agent"),
    ];
}

pub struct Request {
    pub client: Client,
    /// The time from the start of the clients until it was sent.
    pub sent: Duration,
    pub error: Option<anyhow::Error>,
}

/// The pods, servers and agents on machines that stay on. They take turns.
pub struct Survivors {
    /// Directories in `/proc`.
    pub pods: Vec<PathBuf>,
    pub server_ips: Vec<String>,
    /// Empty for a version whose agents do not answer for Ingresses.
    pub agent_ips: Vec<String>,
}

impl Survivors {
    fn send(&self, client: Client, turn: usize) -> anyhow::Result<()> {
        let pod = &self.pods[turn % self.pods.len()];
        let ask = |ip| traffic::ask(ip, 80).map(drop);
        match client {
            Client::Service => traffic::from(pod, || ask(CLUSTER_IP)),
            Client::Dns => traffic::from(pod, || traffic::resolves("web", CLUSTER_IP)),
            Client::LoadBalancer => ask(LOAD_BALANCER_IP),
            Client::IngressAtVip => ask(VIP),
            Client::IngressAtServer => ask(&self.server_ips[turn % self.server_ips.len()]),
            Client::IngressAtAgent => ask(&self.agent_ips[turn % self.agent_ips.len()]),
        }
    }

    /// Sends requests until `fault` returns, and returns them in order.
    pub fn during(&self, fault: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Vec<Request>> {
        let (sender, requests) = mpsc::channel();
        let is_over = AtomicBool::new(false);
        let begun = Instant::now();
        thread::scope(|scope| {
            scope.spawn(|| {
                for turn in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    for (client, _) in Client::ALL {
                        if client == Client::IngressAtAgent && self.agent_ips.is_empty() {
                            continue;
                        }
                        let sender = sender.clone();
                        let sent = begun.elapsed();
                        scope
                            .spawn(move || sender.send(Request { client, sent, error: self.send(client, turn).err() }));
                    }
                    thread::sleep(PERIOD);
                }
            });
            thread::sleep(LEAD);
            let outcome = fault();
            is_over.store(true, Ordering::Relaxed);
            outcome
        })?;
        let mut requests: Vec<Request> = requests.try_iter().collect();
        requests.sort_by_key(|request| request.sent);
        Ok(requests)
    }
}
