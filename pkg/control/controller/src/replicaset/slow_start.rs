//! Repeats a call in batches that double in size, so that one refusal (quota, admission) does not become hundreds.

use std::future::Future;

use k8s_openapi::api::core::v1::PodTemplateSpec;

/// The JSON of all pods of a batch. A request for a pod with thousands of tiny entries takes 200 times its size in memory.
const BATCH_BYTES: usize = 128 << 10;
/// The owner may be changed or deleted meanwhile, so a sync must end soon. The new pods start the next one.
const BATCHES_MAX: usize = 10;

/// Runs `call` up to `count` times in parallel batches of 1, 2, 4, …, and stops after the first batch with a failure.
pub(crate) async fn slow_start<F, Fut, E>(count: usize, template: Option<&PodTemplateSpec>, call: F) -> Result<(), E>
where
    F: Fn() -> Fut,
    Fut: Future<Output = Result<(), E>>,
{
    let json = template.filter(|_| count > 2).and_then(|template| serde_json::to_vec(template).ok());
    let batch_max = json.map_or(count, |json| (BATCH_BYTES / json.len()).max(1));

    let mut left = count;
    let mut batch = 1;
    for _ in 0..BATCHES_MAX {
        let size = batch.min(left);
        let outcomes = futures::future::join_all((0..size).map(|_| call())).await;
        outcomes.into_iter().collect::<Result<(), E>>()?;
        left -= size;
        batch = batch_max.min(batch * 2);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_refusal_ends_it_after_the_batch() {
        let calls = Cell::new(0);
        let outcome: Result<(), &str> = slow_start(100, None, || {
            calls.set(calls.get() + 1);
            let call = calls.get();
            async move { if call >= 5 { Err("no") } else { Ok(()) } }
        })
        .await;
        assert_eq!((outcome, calls.get()), (Err("no"), 7));
        let calls = Cell::new(0);
        let outcome: Result<(), &str> = slow_start(100, None, || {
            calls.set(calls.get() + 1);
            async { Ok(()) }
        })
        .await;
        assert_eq!((outcome, calls.get()), (Ok(()), 100));
    }

    #[tokio::test]
    async fn huge_pods_are_created_one_at_a_time_and_few_in_a_sync() {
        let mut template = PodTemplateSpec::default();
        template.spec.get_or_insert_default().hostname = Some("x".repeat(BATCH_BYTES));

        let calls = Cell::new(0);
        let call = || std::future::ready(if calls.replace(calls.get() + 1) == 4 { Err("no") } else { Ok(()) });
        assert_eq!((slow_start(100, Some(&template), call).await, calls.get()), (Err("no"), 5));

        calls.set(5);
        assert_eq!((slow_start(500, Some(&template), call).await, calls.get()), (Ok(()), 5 + BATCHES_MAX));
    }
}
