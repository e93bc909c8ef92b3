//! Learns the other members' capacities, so that whichever member leads keeps to the smallest one.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::core::MemberCore;
use crate::integrity::ask;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest time between two rounds of questions.
const PAUSE: Duration = Duration::from_secs(1);

/// Asks after each change of the leader or the members, when the state grows or shrinks, and after a refused write,
/// which more memory may have cured. Each comparison of the states brings the limits too.
pub(crate) async fn keep_limits_known(core: Arc<MemberCore>) {
    let mut changes = core.role_changes.clone();
    loop {
        changes.mark_unchanged();
        let others = core.nodes().into_keys().filter(|id| *id != core.identity.id());
        let limits = join_all(others.map(async |id| (id, limit_of(&core, id).await))).await;
        core.quota.note_others(&core.store, limits);

        sleep(PAUSE).await;
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = core.quota.needs_capacities.notified() => {}
        }
    }
}

async fn limit_of(core: &MemberCore, id: u64) -> Option<u64> {
    let link = core.links.as_ref()?.find(id)?;
    Some(ask(&link, 0, 0, Instant::now() + ANSWER_TIMEOUT).await?.capacity_bytes)
}
