//! Spreads new API connections to the virtual address over the ready servers, by rules in the holder's kernel.
//!
//! The other servers must answer through the holder, so they see its address as the client's.

use std::net::IpAddr;
use std::time::Duration;

use families::HasFamily as _;
use reachability::ConnectivityRank;
use tokio::time::Instant;

use crate::heartbeat::Heartbeat;

/// How often the rules are written again, in case another program has removed them.
const REFRESH: Duration = Duration::from_secs(30);

pub struct ApiBalancer {
    address: IpAddr,
    port: u16,
    /// The last script, and its time.
    applied: Option<(String, Instant)>,
}

impl ApiBalancer {
    pub fn new(address: IpAddr, port: u16) -> Self {
        Self { address, port, applied: None }
    }

    /// Writes the rules for these servers. `own` is one of them.
    pub async fn follow<'a>(&mut self, own: &Heartbeat, living: impl Iterator<Item = &'a Heartbeat>) {
        let targets = if own.holds() && !own.fitness.is_leaving { self.targets(own, living) } else { Vec::new() };
        let script = self.script(&targets);
        let is_fresh = |at: &Instant| targets.is_empty() || at.elapsed() < REFRESH;
        if self.applied.as_ref().is_some_and(|(applied, at)| *applied == script && is_fresh(at)) {
            return;
        }
        if let Err(error) = nft::apply(&script).await {
            tracing::warn!(%error, "cannot spread the connections to the virtual IP");
        }
        self.applied = Some((script, Instant::now()));
    }

    /// The addresses of the ready servers, without those that lose packets. The holder's is the virtual one.
    fn targets<'a>(&self, own: &Heartbeat, living: impl Iterator<Item = &'a Heartbeat>) -> Vec<IpAddr> {
        let address_of = |beat: &Heartbeat| match beat.from == own.from {
            true => Some(self.address),
            false => beat.addresses.into_iter().flatten().find(|one| one.family() == self.address.family()),
        };
        let ready = living.filter(|beat| beat.fitness.has_api && !beat.fitness.is_leaving);
        let is_shunned = |beat: &Heartbeat| {
            own.fitness.standing == ConnectivityRank::Sound && beat.fitness.standing == ConnectivityRank::Lossy
        };
        let mut targets: Vec<IpAddr> = ready.filter(|beat| !is_shunned(beat)).filter_map(address_of).collect();
        targets.sort();
        targets
    }

    /// The chains stay without targets, because the kernel needs them to translate the packets of open connections.
    fn script(&self, targets: &[IpAddr]) -> String {
        let Self { address, port, .. } = self;
        let ip = nft::prefix(address.family());
        let choices: Vec<String> = targets.iter().enumerate().map(|(at, target)| format!("{at} : {target}")).collect();
        let choice = format!("numgen inc mod {} map {{ {} }}", choices.len(), choices.join(", "));
        let rule = if targets.is_empty() {
            String::new()
        } else {
            // A client that this machine's firewall refuses stays here, where it meets that firewall.
            format!("{ip} daddr {address} tcp dport {port} meta mark & {:#x} == 0 dnat to {choice}", nft::REFUSED_MARK)
        };
        format!(
            "add table {ip} coracle_spread
delete table {ip} coracle_spread
table {ip} coracle_spread {{
  chain choose {{
    type nat hook prerouting priority dstnat; policy accept;
    {rule}
  }}
  chain answer-here {{
    type nat hook postrouting priority srcnat; policy accept;
    ct original {ip} daddr {address} {ip} daddr != {address} tcp dport {port} masquerade
  }}
}}
"
        )
    }
}

/// Lets this machine pass packets on. A node does that anyway.
pub fn forward(address: IpAddr) -> std::io::Result<()> {
    let file =
        if address.is_ipv4() { "/proc/sys/net/ipv4/ip_forward" } else { "/proc/sys/net/ipv6/conf/all/forwarding" };
    if std::fs::read_to_string(file)?.trim() == "1" { Ok(()) } else { std::fs::write(file, "1") }
}
