//! A folder in an S3 bucket or on a disk. Each operation has a time limit, and retries requests that fail.

use std::io::Cursor;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use component_base::backoff::Backoff;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{self, AmazonS3Builder};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt as _, RetryConfig};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::Instant;

use crate::checksum::Checksum;
use crate::disk::MountGuard;
use crate::objects::{BucketObject, DownloadCache};
use crate::transport::S3Transport;
use crate::versions::VersionLister;
use crate::{DiskAddress, Error, S3Settings};

/// Larger objects are uploaded in parts of this size.
const PART_BYTES: usize = 8 << 20;
/// Larger objects are no backups: the store would not fit into memory.
const OBJECT_BYTES_MAX: u64 = 16 << 30;
/// These follow each other within a second or two.
const QUICK_RETRIES: usize = 4;
/// How long an operation is repeated while the bucket is busy.
const PATIENCE: Duration = Duration::from_mins(2);
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// The same store, which adds a checksum to objects and parts. A bucket with Object Lock refuses them without one.
    with_checksums: Arc<dyn ObjectStore>,
    /// The provider does not know that header. The signature of each request covers its SHA-256 anyway.
    avoids_checksums: Arc<AtomicBool>,
    pub(crate) is_read_only: bool,
    is_patient: bool,
    has_answered: Arc<AtomicBool>,
    pub(crate) name: String,
    pub(crate) directory: Path,
    pub(crate) timeout: Duration,
    /// `None` for an S3 bucket.
    pub(crate) mount: Option<MountGuard>,
    /// `None` without an S3 server.
    pub(crate) versions: Option<Arc<VersionLister>>,
    pub(crate) memory: Arc<DownloadCache>,
}

impl Bucket {
    /// Sends no request yet.
    pub fn open(settings: &S3Settings) -> Result<Self, Error> {
        let wrong = |why: &dyn std::fmt::Display| Error::Settings(why.to_string());
        settings.check()?;
        let transport = S3Transport::new(settings.authority.as_deref(), settings.verifies).map_err(|e| wrong(&e))?;
        let has_answered = transport.has_answered.clone();
        let versions = Some(Arc::new(settings.version_lister(transport.clone())?));
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&settings.bucket)
            .with_region(&settings.region)
            .with_access_key_id(&settings.access_key)
            .with_secret_access_key(&settings.secret_key)
            .with_allow_http(settings.is_plain_http)
            .with_virtual_hosted_style_request(settings.is_virtual_hosted())
            // Not every server has it.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: QUICK_RETRIES, ..RetryConfig::default() })
            .with_http_connector(transport);
        if let Some(url) = settings.url()? {
            builder = builder.with_endpoint(url);
        }
        if let Some(token) = &settings.session_token {
            builder = builder.with_token(token);
        }
        let directory = Path::parse(&settings.directory).map_err(|error| wrong(&error))?;
        let build = |builder: AmazonS3Builder| builder.build().map(Arc::new).map_err(|error| wrong(&error));
        Ok(Self {
            with_checksums: build(builder.clone().with_checksum_algorithm(aws::Checksum::SHA256))?,
            avoids_checksums: Arc::new(settings.avoids_checksums().into()),
            has_answered,
            versions,
            ..Self::on(build(builder)?, &settings.bucket, directory, settings.timeout)
        })
    }

    /// Touches no file yet. A write is on the disk when it returns.
    pub fn on_disk(address: DiskAddress, timeout: Duration) -> Result<Self, Error> {
        let wrong = || Error::Settings(format!("{:?} is no path for backups", address.directory));
        let directory = address.directory.to_str().and_then(|text| Path::parse(text).ok()).ok_or_else(wrong)?;
        // A folder of S3 ends with its last object, and listings rely on that.
        let store = LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true);
        Ok(Self { mount: Some(MountGuard { address, own: None }), ..Self::on(Arc::new(store), "", directory, timeout) })
    }

    /// `None` for an S3 bucket.
    pub fn disk(&self) -> Option<&DiskAddress> {
        self.mount.as_ref().map(|mount| &mount.address)
    }

    /// Fails if the bucket is on a disk that is not mounted. Every operation checks this by itself.
    pub async fn check_mounted(&self) -> Result<(), Error> {
        let Some(mount) = &self.mount else { return Ok(()) };
        let checking = tokio::time::timeout(self.timeout, mount.check());
        checking.await.map_err(|_| Error::Timeout { location: self.location(""), limit: self.timeout })?
    }

    pub(crate) fn on(store: Arc<dyn ObjectStore>, name: &str, directory: Path, timeout: Duration) -> Self {
        Self {
            with_checksums: store.clone(),
            store,
            avoids_checksums: Arc::default(),
            is_read_only: false,
            is_patient: true,
            has_answered: Arc::default(),
            name: name.to_owned(),
            directory,
            timeout,
            mount: None,
            versions: None,
            memory: Arc::default(),
        }
    }

    /// For a rehearsal: every write and deletion fails before it is sent.
    #[must_use]
    pub fn read_only(self) -> Self {
        Self { is_read_only: true, ..self }
    }

    /// For callers that report a busy bucket within seconds, and try again by themselves.
    #[must_use]
    pub fn impatient(self) -> Self {
        Self { is_patient: false, ..self }
    }

    pub(crate) fn patient(self) -> Self {
        Self { is_patient: true, ..self }
    }

    /// All changes go through this store.
    fn writer(&self, name: &str) -> Result<&dyn ObjectStore, Error> {
        if self.is_read_only {
            return Err(Error::ReadOnly(self.location(name)));
        }
        Ok(if self.avoids_checksums.load(Ordering::Relaxed) { &*self.store } else { &*self.with_checksums })
    }

    /// Whether the provider has refused the header of the checksum. Later uploads then leave it out.
    fn learn_from(&self, error: &Error) -> bool {
        let Error::Bucket { why, .. } = error else { return false };
        let why = why.to_ascii_lowercase();
        let is_refusal = why.starts_with("notimplemented") || why.contains("unsupported") && why.contains("checksum");
        self.avoids_checksums.fetch_or(is_refusal, Ordering::Relaxed);
        is_refusal
    }

    /// Returns the ETag.
    async fn put_whole(&self, name: &str, bytes: bytes::Bytes) -> Result<Option<String>, Error> {
        let path = self.path(name);
        let put = || async {
            let writer = self.writer(name)?;
            self.retried(name, || writer.put(&path, bytes.clone().into())).await
        };
        let mut outcome = put().await;
        if outcome.as_ref().is_err_and(|error| self.learn_from(error)) {
            outcome = put().await;
        }
        Ok(outcome?.e_tag)
    }

    fn path(&self, name: &str) -> Path {
        self.directory.parts().chain(Path::from(name).parts()).collect()
    }

    /// The URL of the bucket, without the folder.
    pub fn url(&self) -> &str {
        self.versions.as_ref().map_or("", |versions| &versions.url)
    }

    /// `s3://BUCKET/FOLDER/NAME`, or the path of the file on a disk.
    pub fn location(&self, name: &str) -> String {
        match self.mount {
            Some(_) => format!("/{}", self.path(name)),
            None => format!("s3://{}/{}", self.name, self.path(name)),
        }
    }

    async fn limited<T>(&self, name: &str, work: impl Future<Output = object_store::Result<T>>) -> Result<T, Error> {
        self.check_mounted().await?;
        let location = self.location(name);
        match tokio::time::timeout(self.timeout, work).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(Error::of_request(location, &error)),
            Err(_) => Err(Error::Timeout { location, limit: self.timeout }),
        }
    }

    async fn retried<T, F>(&self, name: &str, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let mut pause = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        let mut failing_since = None;
        loop {
            let (location, why) = match self.limited(name, attempt()).await {
                Err(Error::Unavailable { location, why }) => (location, why),
                outcome => return outcome,
            };

            let is_late = failing_since.get_or_insert_with(Instant::now).elapsed() > PATIENCE.min(self.timeout);
            if is_late || !self.is_patient || !self.has_answered.load(Ordering::Relaxed) {
                return Err(Error::Unavailable { location, why });
            }

            if pause.failures() == 0 {
                tracing::warn!(location, why, "the bucket is busy or out of reach; retrying");
            }
            pause.wait().await;
        }
    }

    fn objects(&self, found: Vec<ObjectMeta>) -> Vec<BucketObject> {
        let object = |meta: ObjectMeta| {
            let parts: Vec<_> =
                meta.location.prefix_match(&self.directory)?.map(|part| part.as_ref().to_owned()).collect();
            let modified = meta.last_modified.timestamp_millis();
            Some(BucketObject { name: parts.join("/"), size: meta.size, etag: meta.e_tag, modified })
        };
        let mut objects: Vec<BucketObject> = found.into_iter().filter_map(object).collect();
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        objects
    }

    /// The objects in the bucket's folder itself, in order.
    pub(crate) fn list(&self) -> BoxFuture<'_, Result<Vec<BucketObject>, Error>> {
        Box::pin(async move {
            Ok(self.objects(self.retried("", || self.store.list_with_delimiter(Some(&self.directory))).await?.objects))
        })
    }

    /// All objects below a subfolder, in order.
    pub(crate) fn list_below<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<BucketObject>, Error>> {
        Box::pin(async move {
            let path = self.path(directory);
            Ok(self.objects(self.retried(directory, || self.store.list(Some(&path)).try_collect()).await?))
        })
    }

    /// The objects of a subfolder whose names in it lie between these two, in order. The others cost no request.
    pub(crate) fn list_between<'a>(
        &'a self,
        directory: &'a str,
        names: &'a Range<String>,
    ) -> BoxFuture<'a, Result<Vec<BucketObject>, Error>> {
        Box::pin(async move {
            let path = self.path(directory);
            let [start, end] = [&names.start, &names.end].map(|name| self.path(&format!("{directory}/{name}")));
            let listing = || async {
                let mut listed = self.store.list_with_offset(Some(&path), &start);
                let mut found = Vec::new();
                while let Some(meta) = listed.try_next().await? {
                    if meta.location < end {
                        found.push(meta);
                    } else if self.mount.is_none() {
                        // Only S3 lists in order.
                        break;
                    }
                }
                Ok(found)
            };
            Ok(self.objects(self.retried(directory, listing).await?))
        })
    }

    /// The names of the folders in a subfolder.
    pub(crate) fn folders_in<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let path = self.path(directory);
            let listed = self.retried(directory, || self.store.list_with_delimiter(Some(&path))).await?;
            Ok(listed.common_prefixes.iter().filter_map(|path| path.filename().map(str::to_owned)).collect())
        })
    }

    /// The result is shorter if the object ends earlier.
    pub(crate) fn get_range<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<bytes::Bytes, Error>> {
        Box::pin(async move {
            let path = self.path(name);
            self.retried(name, || self.store.get_range(&path, range.clone())).await
        })
    }

    /// Uploads an object in one request, and relies on the request's checksum instead of reading it back.
    pub(crate) fn put_once<'a>(&'a self, name: &'a str, bytes: bytes::Bytes) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.put_whole(name, bytes).await.map(drop) })
    }

    /// The first bytes of an object, at most `limit`.
    pub(crate) fn get_start<'a>(&'a self, name: &'a str, limit: usize) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let reading = || async {
                let mut pieces = self.store.get(&self.path(name)).await?.into_stream();
                let mut start = Vec::new();
                while start.len() < limit
                    && let Some(piece) = pieces.try_next().await?
                {
                    start.extend_from_slice(&piece);
                }
                start.truncate(limit);
                Ok(start)
            };
            self.retried(name, reading).await
        })
    }

    /// Downloads an object, and returns only its SHA-256.
    pub(crate) fn hash<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Sha256, Error>> {
        Box::pin(async move {
            let reading = || async {
                let pieces = self.store.get(&self.path(name)).await?.into_stream().boxed();
                pieces.try_fold(Sha256::new(), |hash, piece| std::future::ready(Ok(hash.chain_update(piece)))).await
            };
            self.retried(name, reading).await
        })
    }

    pub(crate) fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bytes::Bytes, Error>> {
        Box::pin(async move {
            let reading = || async {
                let found = self.store.get(&self.path(name)).await?;
                if found.meta.size > OBJECT_BYTES_MAX { Ok(None) } else { found.bytes().await.map(Some) }
            };
            self.retried(name, reading).await?.ok_or_else(|| Error::Damaged {
                location: self.location(name),
                why: "it is too large for a backup".to_owned(),
            })
        })
    }

    pub(crate) fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let writer = self.writer(name)?;
            let path = self.path(name);
            match self.retried(name, || writer.delete(&path)).await {
                Err(Error::NotFound(_)) => Ok(()),
                outcome => outcome,
            }
        })
    }

    /// Creates an object whose name says everything.
    pub(crate) fn put_empty<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        self.put_once(name, bytes::Bytes::new())
    }

    pub(crate) fn put<'a>(&'a self, name: &'a str, bytes: &'a [u8]) -> BoxFuture<'a, Result<Checksum, Error>> {
        Box::pin(self.put_from(name, Cursor::new(bytes)))
    }

    /// Uploads an object and reads it back.
    pub(crate) async fn put_from(&self, name: &str, input: impl AsyncRead + Unpin) -> Result<Checksum, Error> {
        let mut parts = UploadParts { input, hash: Sha256::new(), size: 0 };
        let first = parts.next().await?;
        let etag = if first.len() < PART_BYTES {
            self.put_whole(name, first.into()).await?
        } else {
            match self.put_in_parts(name, first.clone(), &mut parts).await {
                // Later parts cannot be read again, so after them the caller's next attempt has to do.
                Err(error) if self.learn_from(&error) && parts.size == first.len() as u64 => {
                    self.put_in_parts(name, first, &mut parts).await?
                }
                outcome => outcome?,
            }
        };
        let checksum = Checksum::new(parts.size, parts.hash, etag.as_deref());
        if checksum.matches(self.hash(name).await?) { Ok(checksum) } else { Err(Error::Changed(self.location(name))) }
    }

    async fn put_in_parts(
        &self,
        name: &str,
        first: Vec<u8>,
        parts: &mut UploadParts<impl AsyncRead + Unpin>,
    ) -> Result<Option<String>, Error> {
        let mut upload = self.limited(name, self.writer(name)?.put_multipart(&self.path(name))).await?;
        let outcome = self.put_parts(name, &mut *upload, first, parts).await;
        if outcome.is_err() {
            // The first error says more.
            let _ = self.limited(name, upload.abort()).await;
        }
        outcome
    }

    /// Returns the ETag.
    async fn put_parts(
        &self,
        name: &str,
        upload: &mut dyn MultipartUpload,
        mut part: Vec<u8>,
        parts: &mut UploadParts<impl AsyncRead + Unpin>,
    ) -> Result<Option<String>, Error> {
        while !part.is_empty() {
            self.limited(name, upload.put_part(part.into())).await?;
            part = parts.next().await?;
        }
        self.limited(name, upload.complete()).await.map(|result| result.e_tag)
    }
}

struct UploadParts<R> {
    input: R,
    hash: Sha256,
    size: u64,
}

impl<R: AsyncRead + Unpin> UploadParts<R> {
    /// Empty at the end.
    async fn next(&mut self) -> std::io::Result<Vec<u8>> {
        let mut part = Vec::new();
        (&mut self.input).take(PART_BYTES as u64).read_to_end(&mut part).await?;
        self.hash.update(&part);
        self.size += part.len() as u64;
        Ok(part)
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_rehearsal_only_reads() {
        let bucket = Bucket::on(Arc::new(InMemory::new()), "b", "".into(), Duration::from_secs(60));
        bucket.put("a", b"kept").await.unwrap();

        let bucket = bucket.read_only();
        let in_parts = bucket.put("a", &vec![0; PART_BYTES]).await.map(drop);
        for outcome in [in_parts, bucket.put_empty("a").await, bucket.delete("a").await] {
            assert!(matches!(outcome, Err(Error::ReadOnly(_))));
        }
        assert_eq!(bucket.get("a").await.unwrap(), "kept");
    }
}
