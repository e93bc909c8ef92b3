//! Finds members whose addresses have changed.
//!
//! The membership has the addresses, but only a quorum can change it. So a member that misses others calls every address
//! that it has heard of. Both sides of a call say where they listen, and the called one adds the addresses that it uses.
//! All of these are only hints: a link moves when the member itself has answered at its new address, and not at
//! its old one. The links then carry an election, and each member announces its address to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use component_base::backoff::Backoff;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use crate::copies::is_copy;
use crate::core::MemberCore;
use crate::peer::{PeerLinks, proto};

/// The pauses between two searches.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Two members that cannot call each other back would otherwise keep each other busy.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// One search calls at most this many addresses.
const CALLS_MAX: usize = 64;
/// The log names the remedy after this time, and then at this interval.
const ADVICE_AFTER: Duration = Duration::from_secs(15);
const ADVICE_EVERY: Duration = Duration::from_secs(300);

/// The finished calls of a search by address, each with the answer of the member that calls the address its own.
type SearchAnswers = BTreeMap<String, Option<proto::LocateReply>>;

impl MemberCore {
    /// Answers the call of a member that searches, and says that it listens at `address`.
    pub(crate) fn answer_search(&self, caller: u64, address: String) -> proto::LocateReply {
        if self.address_in_use(caller).is_some_and(|known| known != address) {
            self.hints.add_caller(address);
        }

        let others = self.nodes().into_keys().filter_map(|id| self.address_in_use(id)).collect();
        proto::LocateReply { member: self.identity.id(), address: self.address.borrow().clone(), others }
    }

    /// The address of a member as far as this one knows, which may be newer than the membership.
    pub(crate) fn address_in_use(&self, id: u64) -> Option<String> {
        let links = self.links.as_ref()?;
        if id == self.identity.id() {
            return Some(self.address.borrow().clone());
        }
        links.find(id).map(|link| link.address.clone())
    }

    /// Describes the change of this member's address while the membership has the old one.
    pub(crate) fn unannounced_move(&self) -> Option<String> {
        let nodes = self.nodes();
        let old = &nodes.get(&self.identity.id())?.address;
        let new = self.address_in_use(self.identity.id())?;
        (nodes.len() > 1 && *old != new)
            .then(|| format!("its address has changed from {old} to {new}, and no leader has recorded that yet"))
    }
}

/// Searches whenever members are missing, for as long as it is polled.
pub(crate) async fn keep_searching(core: Arc<MemberCore>) {
    let Some(links) = core.links.clone() else { return };
    let mut membership = core.raft.server_metrics();
    let mut pauses = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
    let mut advice_due = None;

    loop {
        // A single member runs no timer.
        while core.nodes().len() < 2 {
            if membership.changed().await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = core.hints.news.notified() => sleep(PAUSE_MIN).await,
            () = pauses.wait() => {}
        }

        let callers = std::mem::take(&mut *core.hints.callers.lock());
        // After a swap of addresses every link connects, but to the wrong member.
        let is_apart = core.unannounced_move().is_some() || !(core.leads() || core.silence.hears_leader());
        if is_apart || !callers.is_empty() || !links.failing().is_empty() {
            search(&core, &links, callers).await;
        } else {
            pauses.reset();
        }

        let missing = links.failing();
        if missing.is_empty() {
            advice_due = None;
        } else if *advice_due.get_or_insert_with(|| Instant::now() + ADVICE_AFTER) <= Instant::now() {
            advice_due = Some(Instant::now() + ADVICE_EVERY);
            tracing::warn!(
                servers = missing.iter().map(|id| core.name_of(*id)).collect::<Vec<_>>().join(", "),
                this_server = core.unannounced_move(),
                "other servers do not answer; if they have new addresses, run `coracle reconnect ADDRESS...` with them on \
                 this machine"
            );
        }
    }
}

/// Calls all known addresses, and those that the answers name.
async fn search(core: &MemberCore, links: &Arc<PeerLinks>, callers: BTreeSet<String>) {
    let own = &core.address.borrow().clone();
    let mut waiting: Vec<String> = callers.into_iter().chain(known_addresses(core)).collect();
    let mut called = BTreeSet::from([own.clone()]);
    let mut calls = FuturesUnordered::new();
    let mut answers = SearchAnswers::new();
    answers.insert(own.clone(), None);

    loop {
        for address in waiting.drain(..) {
            if called.len() <= CALLS_MAX && called.insert(address.clone()) {
                calls.push(async move { (links.locate(&address, own).await, address) });
            }
        }

        let Some((outcome, address)) = calls.next().await else { break };
        let reply =
            outcome.inspect_err(|error| tracing::debug!(%error, address, "found no server of this cluster")).ok();
        if let Some(reply) = &reply {
            waiting.push(reply.address.clone());
            waiting.extend_from_slice(&reply.others);
        }

        // A virtual address or a balancer may lead to another member the next time.
        let reply = reply.filter(|reply| reply.address == address);
        answers.insert(address, reply);
        follow_moves(core, links, &answers);
    }
    look_for_original(core, own, &answers);
}

fn follow_moves(core: &MemberCore, links: &Arc<PeerLinks>, answers: &SearchAnswers) {
    for proto::LocateReply { member, address, .. } in answers.values().flatten() {
        let at_old = core.address_in_use(*member).and_then(|old| answers.get(&old));
        let has_left = at_old.is_some_and(|answer| answer.as_ref().is_none_or(|other| other.member != *member));
        if has_left && links.redirect(*member, address) {
            tracing::info!(name = core.name_of(*member), address, "found a server at another address");
        }
    }
}

fn look_for_original(core: &MemberCore, own: &str, answers: &SearchAnswers) {
    let id = core.identity.id();
    let Some(listed) = core.nodes().remove(&id) else { return };
    let others = answers.values().flatten().filter(|reply| reply.member != id);
    let used: Vec<&str> = others.flat_map(|reply| &reply.others).map(String::as_str).collect();

    for twin in answers.values().flatten().filter(|reply| reply.member == id) {
        if is_copy(own, &twin.address, &listed.address, &used) {
            core.give_way_to(&twin.address);
        }
    }
}

/// The addresses of the membership and of the links, and the hinted hosts with the port of each.
fn known_addresses(core: &MemberCore) -> Vec<String> {
    let mut members = Vec::new();
    for (id, node) in core.nodes() {
        members.push(node.address);
        members.extend(core.address_in_use(id));
    }

    let mut all = members.clone();
    for host in core.hints.hosts.lock().iter() {
        all.extend(members.iter().filter_map(|address| Some(format!("{host}:{}", address.rsplit_once(':')?.1))));
    }
    all
}
