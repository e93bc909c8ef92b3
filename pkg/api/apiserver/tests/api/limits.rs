//! Limits, tested with raw clients: requests that are too long, too large, too slow or too many are refused or cut off.

use std::time::{Duration, Instant};

use api_fixture::{Api, MAPS, PATIENCE, config_map};
use apiserver::ConnectionLimits;
use http_body_util::{BodyExt as _, Empty, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use testkit::{Wait, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::network::connect;

/// Serves with these limits; returns the port.
pub async fn serve(api: &Api, bounds: ConnectionLimits) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = api.server.clone();
    tokio::spawn(async move { server.serve_within(listener, bounds).await });
    port
}

/// Reads until the server closes the connection.
pub async fn rest(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> String {
    let mut all = Vec::new();
    // A connection may end without `close_notify`.
    let _ = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut all)).await.expect("the end before the timeout");
    String::from_utf8_lossy(&all).into_owned()
}

#[tokio::test]
async fn incomplete_request_heads_time_out() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits { head: Duration::from_millis(200), ..ConnectionLimits::default() }).await;
    for text in ["", "GET /version HTTP/1.1\r\nhost: x\r\n"] {
        let mut stream = connect(&api, port, b"http/1.1", true).await;
        stream.write_all(text.as_bytes()).await.unwrap();
        let started = Instant::now();
        assert!(!rest(&mut stream).await.contains("200 OK"));
        assert!(started.elapsed() >= Duration::from_millis(150), "{text:?}");
    }
}

#[tokio::test]
async fn incomplete_handshakes_time_out() {
    let api = Api::start().await;
    let port =
        serve(&api, ConnectionLimits { handshake: Duration::from_millis(100), ..ConnectionLimits::default() }).await;
    let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(&[0x16, 0x03, 0x01]).await.unwrap();
    assert_eq!(rest(&mut stream).await, "");
}

#[tokio::test]
async fn the_number_of_connections_is_limited() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits { connections_max: 2, ..ConnectionLimits::default() }).await;
    let first = connect(&api, port, b"http/1.1", true).await;
    let _second = connect(&api, port, b"http/1.1", true).await;
    let mut third = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    assert_eq!(rest(&mut third).await, "");
    drop(first);
    // The limit is shorter than the time after which the server closes the idle second connection.
    let released = Wait::polling().within(PATIENCE).until(async || {
        let mut again = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let mut byte = [0];
        let closed = tokio::time::timeout(Duration::from_millis(100), again.read(&mut byte)).await;
        ensure!(closed.is_err(), "the first connection still counts");
        Ok(())
    });
    released.await.unwrap();
}

#[tokio::test]
async fn idle_connections_are_closed_unless_they_have_a_watch() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits { idle: Duration::from_millis(200), ..ConnectionLimits::default() }).await;
    let stream = connect(&api, port, b"h2", true).await;
    let (mut h2, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let ended = tokio::spawn(connection);
    let get = |path: &str| http::Request::get(format!("https://localhost{path}")).body(Empty::<bytes::Bytes>::new());
    let watch = h2.send_request(get(&format!("{MAPS}?watch=1&timeoutSeconds=1")).unwrap()).await.unwrap();
    let started = Instant::now();
    watch.into_body().collect().await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(700), "the watch ran until its timeout");
    tokio::time::timeout(PATIENCE, ended).await.expect("the end before the timeout").unwrap().unwrap();
}

#[tokio::test]
async fn a_missing_body_times_out() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits::default()).await;
    let mut stream = connect(&api, port, b"http/1.1", true).await;
    let head = format!("POST {MAPS}?timeout=300ms HTTP/1.1\r\nhost: x\r\ncontent-length: 100\r\n\r\n{{");
    stream.write_all(head.as_bytes()).await.unwrap();
    let answer = rest(&mut stream).await;
    assert!(answer.starts_with("HTTP/1.1 504 "), "{answer}");
    assert!(answer.contains("Timeout: request did not complete within the allotted timeout"), "{answer}");
}

#[tokio::test]
async fn a_slow_body_times_out() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits::default()).await;
    let stream = connect(&api, port, b"h2", true).await;
    let (mut h2, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let trickle = futures::stream::unfold((), |()| async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let byte = http_body::Frame::data(bytes::Bytes::from_static(b" "));
        Some((Ok::<_, std::convert::Infallible>(byte), ()))
    });
    let body = http_body_util::StreamBody::new(Box::pin(trickle));
    let request = http::Request::post(format!("https://localhost{MAPS}?timeout=300ms")).body(body).unwrap();
    let started = Instant::now();
    let answer =
        tokio::time::timeout(PATIENCE, h2.send_request(request)).await.expect("a response before the timeout").unwrap();
    assert_eq!(answer.status(), 504);
    assert!(started.elapsed() >= Duration::from_millis(300));
}

#[tokio::test]
async fn bodies_are_limited_by_declared_and_actual_size() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits::default()).await;
    let mut stream = connect(&api, port, b"http/1.1", true).await;
    let head = format!("POST {MAPS} HTTP/1.1\r\nhost: x\r\ncontent-length: 4000000\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = [0; 1024];
    let length = tokio::time::timeout(PATIENCE, stream.read(&mut answer)).await.unwrap().unwrap();
    let answer = String::from_utf8_lossy(&answer[..length]);
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
    let huge = Full::from(vec![b' '; (3 << 20) + 1]);
    let body = http_body_util::StreamBody::new(futures_stream(huge));
    let request = api.request("POST", MAPS).header("content-type", "application/json").body(body).unwrap();
    let mut service = api.server.service();
    let response = tower::Service::call(&mut service, request).await.unwrap();
    assert_eq!(response.status(), 413);
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    let status: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    assert_eq!(status["message"], "Request entity too large: limit is 3145728");
    assert_eq!(status["reason"], "RequestEntityTooLarge");
}

/// Sends the body in small frames, without a content length.
#[tokio::test]
async fn a_client_that_reads_only_after_sending_an_oversized_body_gets_413() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits::default()).await;
    let mut stream = connect(&api, port, b"http/1.1", true).await;
    let head = format!("POST {MAPS} HTTP/1.1\r\nhost: x\r\ncontent-length: 20000000\r\n\r\n");
    stream.write_all(&[head.as_bytes(), &vec![b' '; 20_000_000]].concat()).await.unwrap();
    stream.flush().await.unwrap();
    let answer = rest(&mut stream).await;
    assert!(answer.starts_with("HTTP/1.1 413 "), "{answer}");
}

fn futures_stream(
    body: Full<bytes::Bytes>,
) -> impl futures::Stream<Item = Result<http_body::Frame<bytes::Bytes>, std::convert::Infallible>> {
    use futures::{StreamExt as _, stream};
    let whole = async move { body.collect().await.unwrap_or_else(|never| match never {}).to_bytes() };
    stream::once(whole).flat_map(|bytes| {
        let pieces: Vec<_> = bytes.chunks(64 << 10).map(bytes::Bytes::copy_from_slice).collect();
        stream::iter(pieces.into_iter().map(|piece| Ok(http_body::Frame::data(piece))))
    })
}

#[tokio::test]
async fn large_request_heads_are_refused() {
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits::default()).await;
    let mut stream = connect(&api, port, b"http/1.1", true).await;
    let head = format!("GET /version HTTP/1.1\r\nhost: x\r\nx-long: {}\r\n\r\n", "x".repeat(1 << 20));
    let _ = stream.write_all(head.as_bytes()).await;
    assert!(!rest(&mut stream).await.contains("200 OK"));
    let stream = connect(&api, port, b"h2", true).await;
    let (mut h2, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    for (length, code) in [(32 << 10, 200), (100 << 10, 431)] {
        let request = http::Request::get("https://localhost/version").header("x-long", "x".repeat(length));
        let answer = h2.send_request(request.body(Empty::<bytes::Bytes>::new()).unwrap()).await;
        assert_eq!(answer.map(|answer| answer.status().as_u16()).unwrap_or(431), code, "{length}");
    }
}

#[tokio::test]
async fn clients_that_stop_reading_are_disconnected() {
    let api = Api::start().await;
    let filler = "x".repeat(500_000);
    for index in 0..24 {
        api.post(MAPS, &config_map(&format!("m{index}"), &filler)).await.expect(201);
    }
    let bounds = ConnectionLimits { stall: Duration::from_millis(300), ..ConnectionLimits::default() };
    let port = serve(&api, bounds).await;
    // The socket stalls.
    let mut stream = connect(&api, port, b"http/1.1", true).await;
    let head = format!("GET {MAPS} HTTP/1.1\r\nhost: x\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1200)).await;
    let taken = rest(&mut stream).await.len();
    assert!(taken < 24 * filler.len(), "{taken}");
    // One stream stalls while the connection continues.
    let stream = connect(&api, port, b"h2", true).await;
    let (mut h2, connection) = hyper::client::conn::http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(64 << 10)
        .handshake(TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    let get = |path: &str| http::Request::get(format!("https://localhost{path}")).body(Empty::<bytes::Bytes>::new());
    let stalled = h2.send_request(get(MAPS).unwrap()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1200)).await;
    let other = h2.send_request(get("/version").unwrap()).await.unwrap();
    assert_eq!(other.status(), 200);
    let outcome =
        tokio::time::timeout(PATIENCE, stalled.into_body().collect()).await.expect("the end before the timeout");
    assert!(outcome.is_err(), "the rest was dropped");
}

#[tokio::test]
async fn the_timeout_parameter_is_parsed_like_upstream() {
    let api = Api::start().await;
    let text = api.get("/version?timeout=soon").await.refused(400);
    assert_eq!(text, r#"invalid timeout specified in the request URL - time: invalid duration "soon""#);
    assert_eq!(api.get("/version?timeout=5s").await.code, 200);
    assert_eq!(api.get(&format!("{MAPS}?timeout=0")).await.code, 200);
    let patch = json!(vec![json!({ "op": "test", "path": "/kind", "value": "ConfigMap" }); 10_001]);
    api.post(MAPS, &config_map("a", "1")).await.expect(201);
    let path = format!("{MAPS}/a");
    let refused = api.send_bytes("PATCH", &path, "application/json-patch+json", patch.to_string()).await;
    let want = "Request entity too large: The allowed maximum operations in a JSON patch is 10000, got 10001";
    assert_eq!(refused.refused(413), want);
}

/// serde_json reads the string after its private key as JSON, and counts its depth from zero (RUSTSEC-2026-0650).
#[tokio::test]
async fn json_inside_strings_does_not_overflow_the_stack() {
    let api = Api::start().await;
    api.post(MAPS, &config_map("a", "1")).await.expect(201);

    let mut value = "1".to_owned();
    for _ in 0..400 {
        let inner = format!("{}{value}{}", "[".repeat(120), "]".repeat(120));
        let escaped = inner.replace('\\', "\\u005c").replace('"', "\\u0022");
        value = format!(r#"{{"$serde_json::private::RawValue":"{escaped}"}}"#);
    }

    let patch = format!(r#"[{{"op":"add","path":"/data","value":{value}}}]"#);
    api.send_bytes("PATCH", &format!("{MAPS}/a"), "application/json-patch+json", patch).await.refused(400);
}

/// An HTTP/2 frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// Kind and payload of the frames in `bytes`.
fn frames(mut bytes: &[u8]) -> Vec<(u8, Vec<u8>)> {
    let mut all = Vec::new();
    while let Some((head, rest)) = bytes.split_at_checked(9) {
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let Some((payload, rest)) = rest.split_at_checked(length) else { break };
        all.push((head[3], payload.to_vec()));
        bytes = rest;
    }
    all
}

/// Sends a request over a separate connection.
pub async fn others_are_served(api: &Api, port: u16) {
    let stream = connect(api, port, b"h2", true).await;
    let (mut h2, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::get("https://localhost/version").body(Empty::<bytes::Bytes>::new()).unwrap();
    assert_eq!(h2.send_request(request).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_flood_of_reset_streams_closes_the_connection() {
    let [setting_frame, header_frame, reset_frame, goaway_frame] = [4_u8, 1, 3, 7];
    let api = Api::start().await;
    let port = serve(&api, ConnectionLimits::default()).await;
    let mut stream = connect(&api, port, b"h2", true).await;
    let mut flood = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    flood.extend(frame(setting_frame, 0, 0, &[]));
    // GET https://x/ with entries of the static table.
    let head = [0x82, 0x87, 0x84, 0x41, 0x01, b'x'];
    for stream in (1..4000).step_by(2) {
        flood.extend(frame(header_frame, 0x5, stream, &head));
        flood.extend(frame(reset_frame, 0, stream, &8_u32.to_be_bytes()));
    }
    // The server may close the connection while the client still writes.
    let _ = stream.write_all(&flood).await;
    let mut all = Vec::new();
    let _ = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut all)).await.expect("the end before the timeout");
    let frames = frames(&all);
    let settings: Vec<(u16, u32)> = frames
        .iter()
        .filter(|(kind, payload)| *kind == setting_frame && !payload.is_empty())
        .flat_map(|(_, payload)| payload.as_chunks::<6>().0)
        .map(|entry| {
            let number = u16::from_be_bytes([entry[0], entry[1]]);
            (number, u32::from_be_bytes([entry[2], entry[3], entry[4], entry[5]]))
        })
        .collect();
    let streams = 3;
    let headers = 6;
    assert!(settings.contains(&(streams, 1000)), "{settings:?}");
    assert!(settings.contains(&(headers, 64 << 10)), "{settings:?}");
    let goodbye = frames.iter().find(|(kind, _)| *kind == goaway_frame).expect("the server sends the reason");
    assert_eq!(goodbye.1[4..8], 11_u32.to_be_bytes(), "ENHANCE_YOUR_CALM");
    others_are_served(&api, port).await;
}
