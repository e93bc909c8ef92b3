//! Tells of changes of the vote, the leader and the members.
//!
//! openraft's server metrics have those, but also the time of the leader's last message. So on a follower, each write
//! would wake every task that watches them.

use component_base::task::spawn;
use openraft::Raft;
use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use tokio::sync::watch;

use crate::machine::StateMachine;
use crate::types::TypeConfig;

/// The channel closes when the member stops.
pub(crate) fn follow(raft: &Raft<TypeConfig, StateMachine>) -> watch::Receiver<()> {
    let roles = |now: &RaftServerMetrics<TypeConfig>| {
        let members = [&now.membership_config, &now.committed_membership_config].map(|list| *list.log_id());
        (now.vote, now.state, now.current_leader, members)
    };
    let (changes, receiver) = watch::channel(());
    let mut metrics = raft.server_metrics();
    let mut seen = roles(&metrics.borrow_watched());

    spawn(async move {
        while metrics.changed().await.is_ok() {
            let now = roles(&metrics.borrow_watched());
            changes.send_if_modified(|()| std::mem::replace(&mut seen, now) != now);
        }
    });
    receiver
}
