//! Reports claims that request more storage than they have. Their driver expands the volume.
//! Follows `k8s.io/kubernetes/pkg/controller/volume/expand`.

use std::sync::Arc;

use client::{EventType, ObjectChange, WatchScope, WorkQueue};
use volume_binding::{Claim, ClaimPhase};

use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};

const NAME: &str = "volume_expand";

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let claims = context.informers.get::<Claim>(WatchScope::all());
    claims.synced().await;
    let queue = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&claims, {
        let queue = queue.clone();
        move |change: &ObjectChange<Claim>| {
            if grows(change.old.as_deref(), change.new.as_deref()) {
                queue.add(change.key.clone());
            }
        }
    });
    let shared = Arc::new((context.clone(), claims.store()));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, key| async move {
        let (context, claims) = &*shared;
        if let Some(claim) = claims.get_key(&key).filter(|claim| lacks_room(claim)) {
            let text = "waiting for an external controller to expand this PVC";
            context.recorder.event(&claim.reference(), EventType::Normal, "ExternalExpanding", text);
        }
        SyncResult::Ok(None)
    });
    tasks.run(&context).await
}

fn lacks_room(claim: &Claim) -> bool {
    claim.phase == ClaimPhase::Bound && claim.status_bytes.is_some_and(|bytes| bytes < claim.request)
}

/// Whether the claim requests more than before. Earlier requests were reported by an earlier process.
fn grows(old: Option<&Claim>, new: Option<&Claim>) -> bool {
    old.zip(new).is_some_and(|(old, new)| new.request > old.request && lacks_room(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bound_claim_that_asks_for_more_is_told() {
        let claim = |phase, request, has| Claim { phase, request, status_bytes: has, ..Claim::default() };
        let bound = ClaimPhase::Bound;
        let pending = ClaimPhase::Pending;
        for (old, new, expected) in [
            (claim(bound, 1, Some(1)), claim(bound, 2, Some(1)), true),
            (claim(bound, 1, Some(5)), claim(bound, 2, Some(5)), false),
            (claim(bound, 2, Some(1)), claim(bound, 2, Some(1)), false),
            (claim(bound, 2, Some(1)), claim(bound, 2, Some(2)), false),
            (claim(pending, 1, None), claim(pending, 2, None), false),
        ] {
            assert_eq!(grows(Some(&old), Some(&new)), expected, "{old:?} {new:?}");
        }
        assert!(!grows(None, Some(&claim(bound, 2, Some(1)))));
    }
}
