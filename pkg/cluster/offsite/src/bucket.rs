//! A folder in an S3 bucket. Each operation has a time limit, and retries requests that fail.

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt as _, RetryConfig};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::Error;
use crate::transport::Transport;

/// Larger objects are uploaded in parts of this size.
const PART_BYTES: usize = 8 << 20;
/// Larger objects are no backups: the store would not fit into memory.
const OBJECT_BYTES_MAX: u64 = 16 << 30;
const RETRIES: usize = 4;
const AMAZON: &str = "s3.amazonaws.com";

pub struct Settings {
    /// `HOST[:PORT]`, or a URL.
    pub endpoint: String,
    pub bucket: String,
    pub folder: String,
    pub region: String,
    pub access_key: String,
    pub secret_key: String,
    pub session_token: Option<String>,
    /// PEM.
    pub authority: Option<Vec<u8>>,
    pub verifies: bool,
    pub is_plain_http: bool,
    pub timeout: Duration,
}

impl Settings {
    /// `None` for Amazon's own, which depends on the region.
    fn url(&self) -> Result<Option<String>, Error> {
        let (scheme, endpoint) =
            (if self.is_plain_http { "http" } else { "https" }, self.endpoint.trim_end_matches('/'));
        let url = match endpoint.split_once("://") {
            None if endpoint == AMAZON => return Ok(None),
            None => format!("{scheme}://{endpoint}"),
            Some((given, _)) if given == scheme => endpoint.to_owned(),
            Some(_) => return Err(Error::Settings(format!("the endpoint {endpoint} does not begin with {scheme}://"))),
        };
        let is_valid = url.parse::<http::Uri>().is_ok_and(|url| url.host().is_some_and(|host| !host.is_empty()));
        is_valid.then_some(Some(url)).ok_or_else(|| Error::Settings(format!("the endpoint {endpoint:?} is no host")))
    }

    /// The library would put other characters into URLs and headers unchecked.
    fn check(&self) -> Result<(), Error> {
        let is_name = |text: &str| text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        let is_key = |text: &str| text.bytes().all(|b| b.is_ascii_graphic());
        let wrong = [
            ("bucket's name", is_name(&self.bucket)),
            ("region", is_name(&self.region)),
            ("access key", is_key(&self.access_key)),
            ("session token", self.session_token.as_deref().is_none_or(is_key)),
        ];
        match wrong.into_iter().find(|(_, is_valid)| !is_valid) {
            Some((what, _)) => Err(Error::Settings(format!("the {what} has a character that S3 does not allow"))),
            None => Ok(()),
        }
    }
}

#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    name: String,
    folder: Path,
    timeout: Duration,
}

impl Bucket {
    /// Sends no request yet.
    pub fn open(settings: &Settings) -> Result<Self, Error> {
        let wrong = |why: &dyn std::fmt::Display| Error::Settings(why.to_string());
        settings.check()?;
        let transport = Transport::new(settings.authority.as_deref(), settings.verifies).map_err(|e| wrong(&e))?;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&settings.bucket)
            .with_region(&settings.region)
            .with_access_key_id(&settings.access_key)
            .with_secret_access_key(&settings.secret_key)
            .with_allow_http(settings.is_plain_http)
            // Not every server has it.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() })
            .with_http_connector(transport);
        if let Some(url) = settings.url()? {
            builder = builder.with_endpoint(url);
        }
        if let Some(token) = &settings.session_token {
            builder = builder.with_token(token);
        }
        let folder = Path::parse(&settings.folder).map_err(|error| wrong(&error))?;
        Ok(Self::on(Arc::new(builder.build().map_err(|e| wrong(&e))?), &settings.bucket, folder, settings.timeout))
    }

    pub(crate) fn on(store: Arc<dyn ObjectStore>, name: &str, folder: Path, timeout: Duration) -> Self {
        Self { store, name: name.to_owned(), folder, timeout }
    }

    fn path(&self, name: &str) -> Path {
        self.folder.parts().chain(Path::from(name).parts()).collect()
    }

    /// `s3://BUCKET/FOLDER/NAME`
    pub fn location(&self, name: &str) -> String {
        format!("s3://{}/{}", self.name, self.path(name))
    }

    async fn limited<T>(&self, name: &str, work: impl Future<Output = object_store::Result<T>>) -> Result<T, Error> {
        let location = self.location(name);
        match tokio::time::timeout(self.timeout, work).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(explained(location, &error)),
            Err(_) => Err(Error::Timeout { location, limit: self.timeout }),
        }
    }

    /// The names of the objects in a folder, in order.
    pub(crate) async fn list(&self, folder: &str) -> Result<Vec<String>, Error> {
        let found = self.limited(folder, self.store.list_with_delimiter(Some(&self.path(folder)))).await?;
        let mut names: Vec<_> =
            found.objects.iter().filter_map(|one| one.location.filename()).map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }

    pub(crate) async fn get(&self, name: &str) -> Result<bytes::Bytes, Error> {
        let found = self.limited(name, self.store.get(&self.path(name))).await?;
        if found.meta.size > OBJECT_BYTES_MAX {
            return Err(Error::Bucket {
                location: self.location(name),
                why: "it is too large for a backup".to_owned(),
            });
        }
        self.limited(name, found.bytes()).await
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        match self.limited(name, self.store.delete(&self.path(name))).await {
            Err(Error::NotFound(_)) => Ok(()),
            outcome => outcome,
        }
    }

    pub(crate) async fn put(&self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        self.put_from(name, Cursor::new(bytes)).await
    }

    /// Uploads an object and reads it back.
    pub(crate) async fn put_from(&self, name: &str, input: impl AsyncRead + Unpin) -> Result<(), Error> {
        let (path, mut parts) = (self.path(name), Parts { input, hash: Sha256::new() });
        let first = parts.next().await?;
        if first.len() < PART_BYTES {
            self.limited(name, self.store.put(&path, first.into())).await?;
        } else {
            let mut upload = self.limited(name, self.store.put_multipart(&path)).await?;
            if let Err(error) = self.put_parts(name, &mut *upload, first, &mut parts).await {
                // The first error says more.
                let _ = self.limited(name, upload.abort()).await;
                return Err(error);
            }
        }
        let read_back = async {
            let pieces = self.store.get(&path).await?.into_stream().boxed();
            pieces.try_fold(Sha256::new(), |hash, piece| std::future::ready(Ok(hash.chain_update(piece)))).await
        };
        let is_same = self.limited(name, read_back).await?.finalize() == parts.hash.finalize();
        if is_same { Ok(()) } else { Err(Error::Changed(self.location(name))) }
    }

    async fn put_parts(
        &self,
        name: &str,
        upload: &mut dyn MultipartUpload,
        mut part: Vec<u8>,
        parts: &mut Parts<impl AsyncRead + Unpin>,
    ) -> Result<(), Error> {
        while !part.is_empty() {
            self.limited(name, upload.put_part(part.into())).await?;
            part = parts.next().await?;
        }
        self.limited(name, upload.complete()).await.map(drop)
    }
}

struct Parts<R> {
    input: R,
    hash: Sha256,
}

impl<R: AsyncRead + Unpin> Parts<R> {
    /// Empty at the end.
    async fn next(&mut self) -> std::io::Result<Vec<u8>> {
        let mut part = Vec::new();
        (&mut self.input).take(PART_BYTES as u64).read_to_end(&mut part).await?;
        self.hash.update(&part);
        Ok(part)
    }
}

/// Takes S3's own message, or else the innermost cause. The rest of a response may repeat the request's credentials.
fn explained(location: String, error: &object_store::Error) -> Error {
    let mut deepest: &dyn std::error::Error = error;
    while let Some(next) = deepest.source() {
        deepest = next;
    }
    let text = deepest.to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let why = match (element("Code"), error) {
        (Some("NoSuchKey") | None, object_store::Error::NotFound { .. }) => return Error::NotFound(location),
        (Some(code), _) => format!("{code}: {}", element("Message").unwrap_or_default()),
        (None, _) => text.lines().next().unwrap_or_default().chars().take(300).collect(),
    };
    Error::Bucket { location, why }
}
