//! What a client gets when the kubelet's side ends at any byte.

use super::*;

const SUCCESS: &[u8] = br#"{"metadata":{},"status":"Success"}"#;
const STDOUT_STREAM: [u8; 4] = [0, 0, 0, 3];

fn watch(framing: Framing) -> StatusWatch {
    StatusWatch { framing, has_status: false, ends_like_status: false }
}

/// Output, a status and the orderly end.
fn frames(framing: Framing) -> [Vec<u8>; 3] {
    let message = |kind, channel: u8, bytes: &[u8]| websocket_frame(kind, &[&[channel][..], bytes].concat());
    match framing {
        Framing::Spdy => [
            spdy_frame(STDOUT_STREAM, 0, &[b'x'; 200]),
            spdy_frame(STATUS_STREAM, 0, SUCCESS),
            [spdy_frame(SPDY_RESET, 0, &[0, 0, 0, 1, 0, 0, 0, 5]), spdy_frame(SPDY_GOAWAY, 0, &[0; 8])].concat(),
        ],
        Framing::WebSocket => {
            [message(WEBSOCKET_BINARY, 1, &[3; 200]), message(WEBSOCKET_BINARY, 3, SUCCESS), NORMAL_CLOSE.to_vec()]
        }
        Framing::Base64WebSocket => {
            [message(WEBSOCKET_TEXT, b'1', &[b'3'; 200]), message(WEBSOCKET_TEXT, b'3', b"e30="), NORMAL_CLOSE.to_vec()]
        }
    }
}

async fn received(framing: Framing, sent: &[u8]) -> Vec<u8> {
    let (first, second) = sent.split_at(sent.len() / 2);
    let mut received = Vec::new();
    pass_output(first.chain(second), &mut received, watch(framing), &Shutdown::new()).await.unwrap();
    received
}

#[tokio::test]
async fn a_stream_without_a_whole_status_ends_with_a_failure() {
    for framing in [Framing::Spdy, Framing::WebSocket, Framing::Base64WebSocket] {
        let [output, status, end] = frames(framing);
        let failure = watch(framing).ending();
        let all = [&output[..], &status, &end].concat();
        for length in 0..=all.len() {
            let expected = match length {
                _ if length < output.len() => failure.clone(),
                _ if length < output.len() + status.len() => [&output[..], &failure].concat(),
                _ => all[..length].to_vec(),
            };
            assert_eq!(received(framing, &all[..length]).await, expected, "{framing:?} after {length} bytes");
        }
        // A runtime ends an idle stream in this way.
        assert_eq!(received(framing, &[&output[..], &end].concat()).await, [output, failure].concat());
    }
}

#[tokio::test]
async fn the_first_empty_message_is_no_status() {
    let opened = websocket_frame(WEBSOCKET_BINARY, &[STATUS_CHANNEL]);
    let expected = [opened.clone(), watch(Framing::WebSocket).ending()].concat();
    assert_eq!(received(Framing::WebSocket, &opened).await, expected);
}

#[tokio::test]
async fn a_status_on_another_stream_counts_only_before_an_orderly_end() {
    let status = spdy_frame(STDOUT_STREAM, 0, SUCCESS);
    let [_, _, end] = frames(Framing::Spdy);
    let whole = [status.clone(), end].concat();
    assert_eq!(received(Framing::Spdy, &whole).await, whole);
    assert_eq!(received(Framing::Spdy, &status).await, [status, watch(Framing::Spdy).ending()].concat());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_stops_sends_a_failure() {
    let ((mut client, near), (far, _kubelet)) = (tokio::io::duplex(CHUNK), tokio::io::duplex(CHUNK));
    let shutdown = Shutdown::new();
    shutdown.trigger();
    relay(near, far, watch(Framing::Spdy), &shutdown).await;
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert!(received.ends_with(FAILURE.as_bytes()));
}

#[test]
fn only_protocols_with_a_status_for_success_are_watched() {
    for (name, protocol, expected) in [
        ("x-stream-protocol-version", "v4.channel.k8s.io", Some(Framing::Spdy)),
        ("x-stream-protocol-version", "v3.channel.k8s.io", None),
        ("sec-websocket-protocol", "v5.channel.k8s.io", Some(Framing::WebSocket)),
        ("sec-websocket-protocol", "v4.base64.channel.k8s.io", Some(Framing::Base64WebSocket)),
        ("sec-websocket-protocol", "channel.k8s.io", None),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(name, http::HeaderValue::from_static(protocol));
        assert_eq!(StatusWatch::of(&headers).map(|watch| watch.framing), expected, "{protocol}");
    }
}
