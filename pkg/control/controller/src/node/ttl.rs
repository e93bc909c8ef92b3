//! Tells kubelets how long they may use Secrets and ConfigMaps without a look at the server: the longer, the more nodes
//! there are. Follows `k8s.io/kubernetes/pkg/controller/ttl`.

use std::sync::Arc;

use client::{Api, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;

use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, ignore_not_found};

const NAME: &str = "ttlcontroller";
const WORKERS: usize = 5;
const ANNOTATION: &str = "node.alpha.kubernetes.io/ttl";
/// The smallest and the largest number of nodes, and the seconds. The ranges overlap, so that a few nodes that come and
/// go change nothing.
const STEPS: [(usize, usize, u32); 5] =
    [(0, 100, 0), (90, 500, 15), (450, 1000, 30), (900, 2000, 60), (1800, usize::MAX, 300)];

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let nodes = context.informers.get::<Node>(WatchScope::all());
    nodes.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let step = Arc::new(Mutex::new(next_step(0, nodes.store().len())));
    let mut tasks = ControllerTasks::new();
    tasks.feed(&nodes, {
        let queue = queue.clone();
        let nodes = nodes.store();
        let step = step.clone();
        move |change: &ObjectChange<Node>| {
            let mut step = step.lock();
            let next = next_step(*step, nodes.len());
            if std::mem::replace(&mut *step, next) != next {
                nodes.list().iter().for_each(|node| queue.add(ObjectKey::of(&**node)));
            } else if change.new.as_ref().is_some_and(|node| !has(node, next)) {
                queue.add(change.key.clone());
            }
        }
    });
    let shared = Arc::new((context.clone(), nodes.store(), step));
    tasks.work_with(NAME, &queue, WORKERS, &shared, |shared, key| async move {
        let step = *shared.2.lock();
        sync(&shared.0, &shared.1, step, &key.name).await
    });
    tasks.run(&context).await
}

/// Returns the index of the step for a number of nodes; the current one as long as it fits.
fn next_step(mut step: usize, nodes: usize) -> usize {
    while nodes > STEPS[step].1 {
        step += 1;
    }
    while nodes < STEPS[step].0 {
        step -= 1;
    }
    step
}

fn has(node: &Node, step: usize) -> bool {
    let value = node.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION));
    value.is_some_and(|value| value.parse() == Ok(STEPS[step].2))
}

async fn sync(context: &ControllerContext, nodes: &Store<Node>, step: usize, name: &str) -> SyncResult {
    if nodes.get("", name).is_none_or(|node| has(&node, step)) {
        return Ok(None);
    }
    let patch = json!({ "metadata": { "annotations": { ANNOTATION: STEPS[step].2.to_string() } } });
    let api: Api<Node> = Api::all(context.client.clone());
    ignore_not_found(api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).unread().await)?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_grows_with_the_cluster() {
        let mut step = 0;
        for (nodes, seconds) in
            [(1, 0), (100, 0), (101, 15), (95, 15), (89, 0), (3000, 300), (1800, 300), (1799, 60), (450, 30), (0, 0)]
        {
            step = next_step(step, nodes);
            assert_eq!(STEPS[step].2, seconds, "{nodes} nodes");
        }
    }
}
