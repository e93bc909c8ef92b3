//! S3's requests to list, read, write and delete objects.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;

use crate::{NAME, Object, State};

/// The entries of one answer to a listing.
const PAGE: usize = 1000;

type Answer = http::Result<Response<Full<Bytes>>>;

/// Marks the answer to a listing that has more pages.
#[derive(Clone)]
struct FullPage;

/// An error closes the connection.
pub async fn answer(
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Box<dyn std::error::Error + Send + Sync>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let delay = state.lock().delay;
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }

    if state.lock().is_down {
        return Err("the bucket is down".into());
    }
    let answer = carry_out(&mut state.lock(), &head, body)?;

    let delay = state.lock().full_page_delay;
    if !delay.is_zero() && answer.extensions().get::<FullPage>().is_some() {
        tokio::time::sleep(delay).await;
    }
    Ok(answer)
}

fn carry_out(state: &mut State, head: &Parts, body: Bytes) -> Answer {
    let Some(key) = key(head) else { return refusal(StatusCode::NOT_FOUND, "NoSuchBucket") };
    state.requests.push((head.method.clone(), key.clone()));
    if let Some(busy) = &mut state.busy
        && busy.refuses(&key)
    {
        return refusal(busy.status, busy.code);
    }

    match head.method {
        Method::GET if key.is_empty() => list(state, head.uri.query().unwrap_or_default()),
        Method::GET | Method::HEAD => get(state, &key, head),
        Method::PUT => put(state, key, head, body),
        Method::DELETE if state.refuses_deletions => refusal(StatusCode::FORBIDDEN, "AccessDenied"),
        Method::DELETE => {
            state.objects.remove(&key);
            Response::builder().status(StatusCode::NO_CONTENT).body(Full::default())
        }
        _ => refusal(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
    }
}

/// `None` if neither the host nor the path names the bucket.
fn key(head: &Parts) -> Option<String> {
    let path = percent_encoding::percent_decode_str(head.uri.path().strip_prefix('/')?).decode_utf8().ok()?;
    if head.headers.get(header::HOST)?.to_str().ok()?.starts_with(&format!("{NAME}.")) {
        return Some(path.into_owned());
    }
    let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
    (bucket == NAME).then(|| key.to_owned())
}

fn refusal(status: StatusCode, code: &str) -> Answer {
    Response::builder()
        .status(status)
        .body(format!("<Error><Code>{code}</Code><Message>refused</Message></Error>").into())
}

fn get(state: &State, key: &str, head: &Parts) -> Answer {
    let object = match state.objects.get(key) {
        None => return refusal(StatusCode::NOT_FOUND, "NoSuchKey"),
        Some(_) if state.unreadable.contains(key) => return refusal(StatusCode::FORBIDDEN, "InvalidObjectState"),
        Some(object) => object,
    };
    let answer = Response::builder()
        .header(header::ETAG, object.etag())
        .header(header::LAST_MODIFIED, object.modified.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string());
    let size = object.bytes.len();
    let (answer, bytes) = match range(head) {
        None => (answer, object.bytes.clone()),
        Some((first, _)) if first >= size => return refusal(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange"),
        Some((first, last)) => {
            let last = last.min(size - 1);
            let answer = answer.header(header::CONTENT_RANGE, format!("bytes {first}-{last}/{size}"));
            (answer.status(StatusCode::PARTIAL_CONTENT), object.bytes.slice(first..=last))
        }
    };
    answer.header(header::CONTENT_LENGTH, bytes.len()).body(bytes.into())
}

/// The first and the last byte that a request asks for.
fn range(head: &Parts) -> Option<(usize, usize)> {
    let (first, last) = head.headers.get(header::RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some((first.parse().ok()?, last.parse().ok()?))
}

fn put(state: &mut State, key: String, head: &Parts, body: Bytes) -> Answer {
    let is_checksum = |name: &header::HeaderName| name == "content-md5" || name.as_str().starts_with("x-amz-checksum-");
    if state.refuses_checksums && head.headers.keys().any(is_checksum) {
        return refusal(StatusCode::NOT_IMPLEMENTED, "NotImplemented");
    }
    if state.requires_checksums && !head.headers.keys().any(is_checksum) {
        return refusal(StatusCode::BAD_REQUEST, "InvalidRequest");
    }
    if head.headers.contains_key(header::IF_NONE_MATCH) && state.objects.contains_key(&key) {
        return refusal(StatusCode::PRECONDITION_FAILED, "PreconditionFailed");
    }
    let object = Object::new(body);
    let answer = Response::builder().header(header::ETAG, object.etag()).body(Full::default());
    state.objects.insert(key, object);
    answer
}

/// It has one page, and leaves out the objects that are not hidden.
fn list_hidden(state: &State, prefix: &str) -> Answer {
    let rows = state.hidden.iter().filter(|(key, _)| key.starts_with(prefix)).map(|(key, (object, deleted))| {
        format!(
            "<DeleteMarker><Key>{key}</Key><IsLatest>true</IsLatest><LastModified>{deleted:.3}</LastModified></DeleteMarker>\
             <Version><Key>{key}</Key><IsLatest>false</IsLatest><LastModified>{:.3}</LastModified></Version>",
            object.modified
        )
    });
    Response::builder().body(format!("<ListVersionsResult>{}</ListVersionsResult>", String::from_iter(rows)).into())
}

/// The token for the next page is the last key that this one stands for.
fn list(state: &State, query: &str) -> Answer {
    let query: BTreeMap<_, _> = form_urlencoded::parse(query.as_bytes()).collect();
    let [prefix, after, token] =
        ["prefix", "start-after", "continuation-token"].map(|name| query.get(name).map_or("", |value| value));
    if query.contains_key("versions") {
        return list_hidden(state, prefix);
    }

    let mut rows = Vec::new();
    let mut directories = BTreeSet::new();
    let mut last = "";
    let mut continuation = String::new();
    for (key, object) in state.objects.range::<str, _>((Excluded(after.max(token)), Unbounded)) {
        let Some(rest) = key.strip_prefix(prefix) else { continue };
        let directory = rest.split_once('/').filter(|_| query.contains_key("delimiter")).map(|(name, _)| name);
        if rows.len() + directories.len() == PAGE && directory.is_none_or(|name| !directories.contains(name)) {
            continuation =
                format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{last}</NextContinuationToken>");
            break;
        }

        last = key;
        if let Some(name) = directory {
            directories.insert(name);
            continue;
        }
        rows.push(format!(
            "<Contents><Key>{key}</Key><Size>{}</Size><ETag>{}</ETag><LastModified>{:.3}</LastModified></Contents>",
            object.bytes.len(),
            object.etag(),
            object.modified
        ));
    }

    rows.extend(
        directories.iter().map(|name| format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")),
    );
    let answer = if continuation.is_empty() { Response::builder() } else { Response::builder().extension(FullPage) };
    answer.body(format!("<ListBucketResult>{continuation}{}</ListBucketResult>", rows.concat()).into())
}
