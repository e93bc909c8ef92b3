//! Sends events to a server in batches. A slow server never delays a request: events that do not fit the queue are
//! dropped and counted.

use std::sync::Arc;
use std::time::Duration;

use auth::webhook::WebhookEndpoint;
use component_base::Shutdown;
use component_base::lasting::ProblemKind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::{ERRORS, QUEUE_BYTES_MAX};

const BATCH_MAX: usize = 400;
/// The time in which events share a request.
const BATCH_WAIT: Duration = Duration::from_secs(1);
/// The pauses after failed attempts.
const RETRIES: [Duration; 4] =
    [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(10), Duration::from_secs(20)];

type Queued = (String, OwnedSemaphorePermit);

pub struct WebhookBackend {
    sender: mpsc::UnboundedSender<Queued>,
    /// Limits the queue, in bytes.
    room: Arc<Semaphore>,
}

impl WebhookBackend {
    /// Sends events until `shutdown`, and then makes one attempt for the rest.
    pub fn start(endpoint: Arc<dyn WebhookEndpoint>, shutdown: &Shutdown) -> Self {
        let (sender, mut events) = mpsc::unbounded_channel();
        let stop = shutdown.clone();
        shutdown.spawn(async move {
            let mut batch = Vec::new();
            while stop.race(events.recv_many(&mut batch, BATCH_MAX)).await.is_some_and(|count| count > 0) {
                deliver(&*endpoint, std::mem::take(&mut batch), &stop).await;
                if events.len() < BATCH_MAX {
                    stop.race(tokio::time::sleep(BATCH_WAIT)).await;
                }
            }
            events.close();
            if events.recv_many(&mut batch, usize::MAX).await > 0 {
                deliver(&*endpoint, batch, &stop).await;
            }
        });
        Self { sender, room: Arc::new(Semaphore::new(QUEUE_BYTES_MAX)) }
    }

    pub(crate) fn queue(&self, event: String) {
        let room = self.room.clone().try_acquire_many_owned(u32::try_from(event.len()).unwrap_or(u32::MAX));
        if room.ok().is_none_or(|room| self.sender.send((event, room)).is_err()) {
            ERRORS.inc();
        }
    }
}

const LOSES_EVENTS: ProblemKind = ProblemKind::recent(
    "AuditWebhookFailing",
    "Repair that webhook, or the way to it. `coracle settings` shows the file with its address.",
)
.of_cluster();

async fn deliver(endpoint: &dyn WebhookEndpoint, batch: Vec<Queued>, stop: &Shutdown) {
    let items: Vec<&str> = batch.iter().map(|(event, _)| event.as_str()).collect();
    let body = format!(
        r#"{{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{{}},"items":[{}]}}"#,
        items.join(",")
    );
    let mut pauses = RETRIES.into_iter();
    while let Err(error) = endpoint.post(body.clone()).await {
        let Some(pause) = pauses.next().filter(|_| !stop.is_triggered()) else {
            ERRORS.inc_by(items.len() as u64);
            LOSES_EVENTS.note("", format_args!("audit events are lost, because their webhook fails: {error}"));
            return tracing::error!(
                events = items.len(),
                error = error.to_string(),
                "the audit webhook did not take some events"
            );
        };
        stop.race(tokio::time::sleep(pause)).await;
    }
    LOSES_EVENTS.end("");
}
