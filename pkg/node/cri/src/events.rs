//! Events of containers and images, from whichever source the runtime offers.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use tonic::transport::Channel;

use crate::containerd::{Containerd, in_namespace};
use crate::containerd_proto::events as wire;
use crate::service::{ContainerEvent, EventKind, EventStream, Result};
use crate::{Error, v1};

/// The time limit for subscribing to containerd's events.
const SUBSCRIBE_MAX: Duration = Duration::from_secs(10);
/// How often the marker event is sent until it comes back. One is enough unless it overtakes the subscription.
const MARK_AGAIN: Duration = Duration::from_millis(20);
const MARK: &str = "/coracle/subscribed";
/// A runtime that rejects the call does so within this time.
const REFUSAL: Duration = Duration::from_secs(1);

/// CRI's own events, for runtimes other than containerd: after a reconnect, containerd 1.7 loses one to the dead
/// connection.
pub(crate) async fn from_cri(
    mut client: v1::runtime_service_client::RuntimeServiceClient<Channel>,
) -> Result<EventStream> {
    let mut call = Box::pin(async move { client.get_container_events(v1::GetEventsRequest {}).await });
    // Some servers respond only with the first event, however long that takes.
    let answer = match tokio::time::timeout(REFUSAL, &mut call).await {
        Ok(answer) => stream::iter([Ok(answer?)]).boxed(),
        Err(_) => stream::once(call).boxed(),
    };
    let events = answer.map_ok(tonic::Response::into_inner).try_flatten();
    Ok(events.map_ok(from_cri_event).map_err(Into::into).boxed())
}

fn from_cri_event(event: v1::ContainerEventResponse) -> ContainerEvent {
    let kind = match event.container_event_type() {
        v1::ContainerEventType::ContainerCreatedEvent => EventKind::Created,
        v1::ContainerEventType::ContainerStartedEvent => EventKind::Started,
        v1::ContainerEventType::ContainerStoppedEvent => EventKind::Exited,
        v1::ContainerEventType::ContainerDeletedEvent => EventKind::Deleted,
    };
    ContainerEvent { container_id: event.container_id, kind }
}

/// containerd's event service. Its response begins with the first event, which may come long after the subscription or
/// be lost before it. So marker events are sent until one comes back, which proves that the subscription works.
async fn subscribe(channel: Channel, topics: &[&str]) -> Result<tonic::Streaming<wire::Envelope>> {
    let mut client = wire::events_client::EventsClient::new(channel.clone());
    let filters = topics.iter().chain([&MARK]).map(|topic| format!("namespace==k8s.io,topic==\"{topic}\"")).collect();
    let subscribed = async {
        tokio::select! {
            answer = client.subscribe(wire::SubscribeRequest { filters }) => Ok(answer?.into_inner()),
            refusal = send_marks(channel) => Err(refusal),
        }
    };
    let stream = tokio::time::timeout(SUBSCRIBE_MAX, subscribed).await;
    stream.map_err(|_| Error::DeadlineExceeded(SUBSCRIBE_MAX))?
}

impl Containerd {
    /// Has an item whenever a name of an image may have been added, moved or removed.
    pub async fn image_events(&self) -> Result<stream::BoxStream<'static, Result<()>>> {
        let events = subscribe(self.channel.clone(), &["/images/create", "/images/update", "/images/delete"]).await?;
        Ok(events.map_ok(drop).map_err(Into::into).boxed())
    }

    /// Has an item whenever a layer may have been unpacked.
    pub async fn layer_events(&self) -> Result<stream::BoxStream<'static, Result<()>>> {
        let events = subscribe(self.channel.clone(), &["/snapshot/commit"]).await?;
        Ok(events.map_ok(drop).map_err(Into::into).boxed())
    }
}

pub(crate) async fn from_containerd(channel: Channel) -> Result<EventStream> {
    // All other changes result from our own calls.
    let stream = subscribe(channel, &["/tasks/exit", "/tasks/oom"]).await?;
    let events = stream.filter_map(|item| async move {
        match item {
            Ok(envelope) => from_envelope(&envelope).map(Ok),
            Err(status) => Some(Err(status.into())),
        }
    });
    Ok(events.boxed())
}

/// Ends only if containerd rejects a marker.
async fn send_marks(channel: Channel) -> Error {
    let mut client = wire::events_client::EventsClient::new(channel);
    loop {
        let event = Some(wire::Any { type_url: "coracle.io/subscribed".to_owned(), value: Vec::new() });
        let mark = wire::PublishRequest { topic: MARK.to_owned(), event };
        let sent = match in_namespace(mark, None) {
            Ok(request) => client.publish(request).await.map_err(Into::into),
            Err(error) => Err(error),
        };
        if let Err(error) = sent {
            return error;
        }
        tokio::time::sleep(MARK_AGAIN).await;
    }
}

fn from_envelope(envelope: &wire::Envelope) -> Option<ContainerEvent> {
    let payload = &envelope.event.as_ref()?.value;
    let kind = match envelope.topic.as_str() {
        "/tasks/exit" => {
            let exit = wire::TaskExit::decode(payload.as_slice()).ok()?;
            // The exit of an exec has an id of its own; the container is still running.
            return (exit.id == exit.container_id)
                .then_some(ContainerEvent { container_id: exit.container_id, kind: EventKind::Exited });
        }
        "/tasks/oom" => EventKind::OutOfMemory,
        _ => return None,
    };
    let event = wire::TaskEvent::decode(payload.as_slice()).ok()?;
    Some(ContainerEvent { container_id: event.container_id, kind })
}

#[cfg(test)]
#[path = "events_tests.rs"]
mod tests;
