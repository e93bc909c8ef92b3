//! A registry for the images that tools push. The host takes the pushes, and each node serves the same files on its own
//! localhost, where containerd needs neither TLS nor a setting.
//! See <https://github.com/opencontainers/distribution-spec/blob/main/spec.md>.

mod files;
mod peer;
mod pruning;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION, ORIGIN, RANGE};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use component_base::http::{Handler, serve_all, serve_with_upgrades};
use component_base::task::{spawn, spawn_blocking};
use futures::FutureExt as _;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::io::ReaderStream;

use self::files::RegistryError;
pub(crate) use self::files::RegistryFiles;
use crate::control::ACCEPT_PAUSE;
use crate::record::DevCluster;
use crate::{image_ledger, other_account};

const DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
const MANIFEST_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum RegistryAccess {
    Nothing,
    Pull,
    Push,
}

impl RegistryAccess {
    /// Privileged nodes run these images, so the host admits only the cluster's owners, and root, as which Docker pushes.
    fn of_user(user: Option<u32>, owners: &[Option<u32>]) -> Self {
        if user == Some(0) || (user.is_some() && owners.contains(&user)) { Self::Push } else { Self::Nothing }
    }
}

type Outcome = Result<Response, RegistryError>;

/// `directory` is the cluster's.
pub(crate) fn serve_on_node(listener: TcpListener, directory: &Path) -> impl Future<Output = ()> + use<> {
    serve_all(listener, Handler::of_service(router(directory, RegistryAccess::Pull))).map(drop)
}

/// Never returns. Connections outlive it.
pub(crate) async fn serve_on_host(listener: TcpListener, cluster: Arc<DevCluster>) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(spawn(serve_client(client, cluster.clone()).map(drop))),
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn serve_client(client: TcpStream, cluster: Arc<DevCluster>) -> anyhow::Result<()> {
    let (from, to) = (client.peer_addr()?, client.local_addr()?);
    let user = spawn_blocking(move || peer::user_of(from, to)).await?;
    let owners = [Some(rustix::process::geteuid().as_raw()), other_account::owner(&cluster.name)];

    let handler = Handler::of_service(router(&cluster.directory, RegistryAccess::of_user(user, &owners)));
    serve_with_upgrades(Box::new(client), handler).await.map_err(anyhow::Error::from_boxed)
}

fn router(directory: &Path, access: RegistryAccess) -> Router {
    // The name of a repository has slashes, so no route can match it.
    Router::new().fallback(handle).with_state((directory.to_owned(), access))
}

async fn handle(
    State((directory, access)): State<(PathBuf, RegistryAccess)>,
    Query(query): Query<HashMap<String, String>>,
    request: Request,
) -> Outcome {
    if access == RegistryAccess::Nothing {
        return Err(RegistryError::OtherUser);
    }

    let files = RegistryFiles::of(&directory);
    let (parts, body) = request.into_parts();
    let reads = matches!(parts.method, Method::GET | Method::HEAD);
    if !is_local_tool(&parts.headers, &directory) || !reads && access == RegistryAccess::Pull {
        return Err(RegistryError::Denied);
    }
    let words: Vec<&str> = parts.uri.path().split('/').collect();
    match (&parts.method, &words[..]) {
        (_, ["", "v2"] | ["", "v2", ""]) => {
            Ok(([("docker-distribution-api-version", "registry/2.0")], "{}").into_response())
        }
        (&Method::POST, ["", "v2", name @ .., "blobs", "uploads", ""]) => {
            begin(&files, &name.join("/"), &query, body).await
        }
        (&Method::PATCH, ["", "v2", name @ .., "blobs", "uploads", id]) => {
            Ok(accepted(&name.join("/"), id, files.append(id, body).await?))
        }
        (&Method::PUT, ["", "v2", name @ .., "blobs", "uploads", id]) => {
            finish(&files, &name.join("/"), id, query.get("digest").map_or("", String::as_str), body).await
        }
        (&Method::DELETE, ["", "v2", .., "blobs", "uploads", id]) => {
            files.cancel(id).map(|()| StatusCode::NO_CONTENT.into_response())
        }
        (_, ["", "v2", .., "blobs", digest]) if reads => content(&files, digest, "application/octet-stream").await,
        (_, ["", "v2", name @ .., "manifests", reference]) if reads => {
            let (digest, media_type) = files.manifest(&name.join("/"), reference)?;
            content(&files, &digest, &media_type).await
        }
        (&Method::PUT, ["", "v2", name @ .., "manifests", reference]) => {
            let name = name.join("/");
            let media_type = parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
            let bytes = axum::body::to_bytes(body, MANIFEST_BYTES_MAX).await.map_err(|_| RegistryError::TooLarge)?;
            let digest = files.put_manifest(&name, reference, media_type, &bytes)?;
            if !reference.contains(':') {
                image_ledger::note_push(directory, &format!("{name}:{reference}"))
                    .await
                    .map_err(std::io::Error::other)?;
            }
            Ok(created(&name, "manifests", &digest))
        }
        (_, ["", "v2", name @ .., "tags", "list"]) if reads => {
            Ok(axum::Json(json!({"name": name.join("/"), "tags": files.tags(&name.join("/"))?})).into_response())
        }
        _ => Err(RegistryError::Unsupported),
    }
}

/// A page in a browser can reach localhost too: from its own origin, or under a name of its own that leads here.
fn is_local_tool(headers: &HeaderMap, directory: &Path) -> bool {
    let Some(host) = headers.get(HOST).and_then(|host| host.to_str().ok()?.split(':').next()) else { return false };
    let is_named =
        |cluster: DevCluster| cluster.registry_hosts().iter().any(|name| name.split(':').next() == Some(host));
    let is_own = matches!(host, "localhost" | "127.0.0.1" | dev_description::HOST_NAME)
        || DevCluster::read(directory.to_owned()).is_ok_and(is_named);
    is_own && !headers.contains_key(ORIGIN)
}

async fn begin(files: &RegistryFiles, name: &str, query: &HashMap<String, String>, body: Body) -> Outcome {
    // All repositories share their blobs.
    if let Some(digest) = query.get("mount").filter(|digest| files.blob(digest).is_ok_and(|file| file.exists())) {
        return Ok(created(name, "blobs", digest));
    }
    let id = files.begin()?;
    match query.get("digest") {
        Some(digest) => finish(files, name, &id, digest, body).await,
        None => Ok(accepted(name, &id, 0)),
    }
}

async fn finish(files: &RegistryFiles, name: &str, id: &str, digest: &str, body: Body) -> Outcome {
    files.append(id, body).await?;
    files.finish(id, digest).await?;
    Ok(created(name, "blobs", digest))
}

fn accepted(name: &str, id: &str, size: u64) -> Response {
    let headers =
        [(LOCATION, format!("/v2/{name}/blobs/uploads/{id}")), (RANGE, format!("0-{}", size.saturating_sub(1)))];
    (StatusCode::ACCEPTED, headers).into_response()
}

fn created(name: &str, kind: &str, digest: &str) -> Response {
    (StatusCode::CREATED, [(LOCATION, format!("/v2/{name}/{kind}/{digest}")), (DIGEST, digest.to_owned())])
        .into_response()
}

async fn content(files: &RegistryFiles, digest: &str, media_type: &str) -> Outcome {
    let file = tokio::fs::File::open(files.blob(digest)?).await.map_err(|_| RegistryError::NoBlob)?;
    let size = file.metadata().await?.len().to_string();
    let headers = [(CONTENT_LENGTH, size), (CONTENT_TYPE, media_type.to_owned()), (DIGEST, digest.to_owned())];
    Ok((headers, Body::from_stream(ReaderStream::with_capacity(file, 256 << 10))).into_response())
}

impl IntoResponse for RegistryError {
    fn into_response(self) -> Response {
        let (status, code) = match self {
            Self::NoBlob => (StatusCode::NOT_FOUND, "BLOB_UNKNOWN"),
            Self::NoManifest => (StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN"),
            Self::NoUpload => (StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN"),
            Self::Unsupported => (StatusCode::NOT_FOUND, "UNSUPPORTED"),
            Self::Digest => (StatusCode::BAD_REQUEST, "DIGEST_INVALID"),
            Self::Name => (StatusCode::BAD_REQUEST, "NAME_INVALID"),
            Self::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "SIZE_INVALID"),
            Self::Denied | Self::OtherUser => (StatusCode::FORBIDDEN, "DENIED"),
            Self::Io(_) => (StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN"),
        };
        (status, axum::Json(json!({"errors": [{"code": code, "message": self.to_string()}]}))).into_response()
    }
}
