use std::convert::Infallible;
use std::path::Path;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::UnixListener;
use tokio::sync::broadcast;

use super::*;
use crate::{RemoteRuntime, RuntimeService as _};

fn envelope(topic: &str, payload: Vec<u8>) -> wire::Envelope {
    let event = Some(wire::Any { type_url: String::new(), value: payload });
    wire::Envelope { timestamp: None, namespace: "k8s.io".into(), topic: topic.into(), event }
}

#[test]
fn an_execs_exit_is_not_the_containers() {
    let mut exit = wire::TaskExit { container_id: "c".into(), id: "c".into(), ..Default::default() };
    let own = from_envelope(&envelope("/tasks/exit", exit.encode_to_vec()));
    assert_eq!(own, Some(ContainerEvent { container_id: "c".into(), kind: EventKind::Exited }));
    exit.id = "exec-1".into();
    assert_eq!(from_envelope(&envelope("/tasks/exit", exit.encode_to_vec())), None);
}

#[test]
fn unknown_topics_and_broken_payloads_are_skipped() {
    assert_eq!(from_envelope(&envelope("/images/create", vec![])), None);
    assert_eq!(from_envelope(&envelope("/tasks/oom", vec![0xff, 0xff])), None);
}

type Answer = Response<BoxBody<Bytes, Infallible>>;

/// A runtime that responds like servers written in Go: with the first event, not before.
#[derive(Clone)]
struct Runtime {
    /// Messages to all subscribers.
    events: broadcast::Sender<Vec<u8>>,
    is_containerd: bool,
}

impl Runtime {
    fn start(socket: &Path, is_containerd: bool) -> Self {
        let runtime = Self { events: broadcast::channel(64).0, is_containerd };
        let listener = UnixListener::bind(socket).expect("a socket");
        let served = runtime.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let runtime = served.clone();
                let service = hyper::service::service_fn(move |request| runtime.clone().answer(request));
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        runtime
    }

    async fn answer(self, request: Request<Incoming>) -> std::result::Result<Answer, Infallible> {
        let path = request.uri().path().to_owned();
        let body = request.into_body().collect().await.expect("a message").to_bytes();
        let ours = path.starts_with("/containerd.") == self.is_containerd;
        Ok(match path.rsplit('/').next() {
            Some("Publish") if ours => {
                let mark = wire::PublishRequest::decode(&body[5..]).expect("an event");
                // There may be no subscriber yet.
                let _ = self.events.send(envelope(&mark.topic, Vec::new()).encode_to_vec());
                let end = HeaderMap::from_iter([("grpc-status".parse().expect("a name"), HeaderValue::from(0))]);
                respond(stream::iter([frame(&[]), Frame::trailers(end)]))
            }
            Some("Subscribe" | "GetContainerEvents") if ours => {
                // Longer than the call itself and the calls after it.
                tokio::time::sleep(Duration::from_millis(50)).await;
                let mut events = self.events.subscribe();
                let first = events.recv().await.expect("an event");
                let rest = stream::unfold(events, |mut events| async { Some((events.recv().await.ok()?, events)) });
                respond(stream::iter([first]).chain(rest).map(|message| frame(&message)))
            }
            // Like containerd 1.7 after its client has restarted.
            Some("GetContainerEvents") => std::future::pending().await,
            _ => {
                let mut refusal = respond(stream::iter([]));
                refusal.headers_mut().insert("grpc-status", HeaderValue::from(12));
                refusal
            }
        })
    }
}

fn frame(message: &[u8]) -> Frame<Bytes> {
    let length = u32::try_from(message.len()).expect("a short one").to_be_bytes();
    Frame::data([&[0][..], &length, message].concat().into())
}

fn respond(frames: impl futures::Stream<Item = Frame<Bytes>> + Send + Sync + 'static) -> Answer {
    let body = BoxBody::new(StreamBody::new(frames.map(Ok)));
    Response::builder().header("content-type", "application/grpc").body(body).expect("an answer")
}

#[tokio::test]
async fn what_happens_after_the_answer_is_told() {
    let directory = tempfile::tempdir().expect("a directory");
    let exit = wire::TaskExit { container_id: "c".into(), id: "c".into(), ..Default::default() };
    let of_containerd = envelope("/tasks/exit", exit.encode_to_vec()).encode_to_vec();
    let of_cri = v1::ContainerEventResponse {
        container_id: "c".into(),
        container_event_type: v1::ContainerEventType::ContainerStoppedEvent as i32,
        ..Default::default()
    };
    for (is_containerd, message) in [(true, of_containerd), (false, of_cri.encode_to_vec())] {
        let socket = directory.path().join(format!("{is_containerd}.sock"));
        let runtime = Runtime::start(&socket, is_containerd);
        let remote = RemoteRuntime::new(&socket.display().to_string()).expect("an endpoint");
        let told = async {
            let mut events = remote.events().await.expect("a subscription");
            runtime.events.send(message).expect("somebody listens");
            events.next().await.expect("an event").expect("no error")
        };
        let event = tokio::time::timeout(Duration::from_secs(5), told).await.expect("told in time");
        assert_eq!(event, ContainerEvent { container_id: "c".into(), kind: EventKind::Exited });
    }
}
