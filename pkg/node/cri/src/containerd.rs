//! containerd's content store and image store, which imports and the progress of pulls need and CRI does not expose.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use crate::bytes_source;
use crate::containerd_proto::{content, images, leases};
use crate::error::Result;
use crate::{Error, v1};

/// The containerd namespace of CRI's images.
const NAMESPACE: &str = "k8s.io";
const EXPIRY_LABEL: &str = "containerd.io/gc.expire";
/// The label by which a manifest refers to its config.
pub const CONFIG_REFERENCE: &str = "containerd.io/gc.ref.content.config";
/// With a number, the labels by which a manifest refers to its layers, and an index to its manifests.
pub const LAYER_REFERENCE: &str = "containerd.io/gc.ref.content.l.";
pub const MANIFEST_REFERENCE: &str = "containerd.io/gc.ref.content.m.";

/// A reference to content: media type, digest and size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Descriptor {
    pub media_type: String,
    pub digest: String,
    pub size: i64,
}

/// A handle to containerd's services; cheap to clone.
#[derive(Clone, Debug)]
pub struct Containerd {
    pub(crate) channel: Channel,
}

/// Keeps blobs alive until [`Containerd::end_lease`], or until it expires.
#[derive(Clone, Debug)]
pub struct Lease(String);

/// What the calls with one lease have written or found.
#[derive(Clone, Debug)]
pub struct LeasedContent {
    /// The digests of complete blobs.
    pub blobs: Vec<String>,
    pub snapshots: usize,
}

impl Containerd {
    pub(crate) fn new(channel: Channel) -> Self {
        Self { channel }
    }

    pub async fn begin_lease(&self, id: &str, expires_at: &str) -> Result<Lease> {
        let labels = [(EXPIRY_LABEL.to_owned(), expires_at.to_owned())].into_iter().collect();
        let request = leases::CreateRequest { id: id.to_owned(), labels };
        let mut client = leases::leases_client::LeasesClient::new(self.channel.clone());
        match client.create(in_namespace(request, None)?).await {
            Ok(_) => Ok(Lease(id.to_owned())),
            Err(status) if status.code() == tonic::Code::AlreadyExists => Ok(Lease(id.to_owned())),
            Err(status) => Err(status.into()),
        }
    }

    pub async fn end_lease(&self, lease: Lease) -> Result<()> {
        self.delete_lease(leases::DeleteRequest { id: lease.0, sync: false }).await
    }

    /// Returns when containerd has removed all that nothing refers to. Only the end of a lease can ask for that.
    pub async fn collect_garbage(&self) -> Result<()> {
        let lease = self.begin_lease("coracle-collection", "2100-01-01T00:00:00Z").await?;
        match self.delete_lease(leases::DeleteRequest { id: lease.0, sync: true }).await {
            // Another process has just done the same.
            Err(Error::NotFound(_)) => Ok(()),
            outcome => outcome,
        }
    }

    async fn delete_lease(&self, request: leases::DeleteRequest) -> Result<()> {
        let mut client = leases::leases_client::LeasesClient::new(self.channel.clone());
        client.delete(in_namespace(request, None)?).await?;
        Ok(())
    }

    async fn all_leases(&self) -> Result<Vec<leases::Lease>> {
        let mut client = leases::leases_client::LeasesClient::new(self.channel.clone());
        Ok(client.list(in_namespace(leases::ListRequest {}, None)?).await?.into_inner().leases)
    }

    /// The leases whose ids begin with `prefix`.
    pub async fn leases(&self, prefix: &str) -> Result<Vec<Lease>> {
        let all = self.all_leases().await?;
        Ok(all.into_iter().filter(|lease| lease.id.starts_with(prefix)).map(|lease| Lease(lease.id)).collect())
    }

    /// The leases that expire, each with the Unix time of its creation. Calls take such a lease for their own duration.
    pub async fn temporary_leases(&self) -> Result<Vec<(Lease, i64)>> {
        let temporary = self.all_leases().await?.into_iter().filter(|lease| lease.labels.contains_key(EXPIRY_LABEL));
        Ok(temporary.filter_map(|lease| Some((Lease(lease.id), lease.created_at?.seconds))).collect())
    }

    pub async fn leased(&self, lease: &Lease) -> Result<LeasedContent> {
        let mut client = leases::leases_client::LeasesClient::new(self.channel.clone());
        let request = leases::ListResourcesRequest { id: lease.0.clone() };
        let all = client.list_resources(in_namespace(request, None)?).await?.into_inner().resources;
        let snapshots = all.iter().filter(|resource| resource.r#type.starts_with("snapshots/")).count();
        let blobs =
            all.into_iter().filter(|resource| resource.r#type == "content").map(|resource| resource.id).collect();
        Ok(LeasedContent { blobs, snapshots })
    }

    /// Puts a blob under the lease if it exists. Otherwise that of a removed image could be collected at any moment.
    async fn hold_blob(&self, lease: &Lease, digest: &str) -> Result<bool> {
        if !self.has_blob(digest).await? {
            return Ok(false);
        }
        let mut client = leases::leases_client::LeasesClient::new(self.channel.clone());
        let resource = Some(leases::Resource { id: digest.to_owned(), r#type: "content".to_owned() });
        client.add_resource(in_namespace(leases::AddResourceRequest { id: lease.0.clone(), resource }, None)?).await?;
        self.has_blob(digest).await
    }

    /// The bytes so far of each blob that is being written, by a reference that ends with its digest.
    pub async fn unfinished_blobs(&self) -> Result<Vec<(String, u64)>> {
        let mut client = content::content_client::ContentClient::new(self.channel.clone());
        let all =
            client.list_statuses(in_namespace(content::ListStatusesRequest {}, None)?).await?.into_inner().statuses;
        Ok(all.into_iter().map(|status| (status.r#ref, status.offset.unsigned_abs())).collect())
    }

    pub async fn has_blob(&self, digest: &str) -> Result<bool> {
        Ok(self.blob_labels(digest).await?.is_some())
    }

    /// `None` if the blob is missing.
    pub async fn blob_labels(&self, digest: &str) -> Result<Option<BTreeMap<String, String>>> {
        let mut client = content::content_client::ContentClient::new(self.channel.clone());
        let request = content::InfoRequest { digest: digest.to_owned() };
        match client.info(in_namespace(request, None)?).await {
            Ok(answer) => Ok(Some(answer.into_inner().info.unwrap_or_default().labels)),
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    /// The digests of all blobs that containerd has a record of.
    pub async fn blobs(&self) -> Result<Vec<String>> {
        let mut client = content::content_client::ContentClient::new(self.channel.clone());
        let pages = client.list(in_namespace(content::ListContentRequest {}, None)?).await?.into_inner();
        let all: Vec<content::Info> = pages.map_ok(|page| page.info).try_concat().await?;
        Ok(all.into_iter().map(|info| info.digest).collect())
    }

    /// Removes the record of a blob if containerd itself cannot find its file, and returns whether it did.
    pub async fn forget_blob_if_lost(&self, digest: &str) -> Result<bool> {
        let mut client = content::content_client::ContentClient::new(self.channel.clone());
        let request = in_namespace(content::ReadContentRequest { digest: digest.to_owned() }, None)?;
        let first_bytes = async { client.read(request).await?.into_inner().message().await };
        match first_bytes.await {
            Ok(_) => return Ok(false),
            Err(status) if status.code() == tonic::Code::NotFound => {}
            Err(status) => return Err(status.into()),
        }
        match client.delete(in_namespace(content::DeleteContentRequest { digest: digest.to_owned() }, None)?).await {
            Err(status) if status.code() != tonic::Code::NotFound => Err(status.into()),
            _ => Ok(true),
        }
    }

    /// The bytes of a blob, as they arrive.
    pub async fn read_blob(&self, digest: &str) -> Result<bytes_source::Chunks> {
        let mut client = content::content_client::ContentClient::new(self.channel.clone());
        let request = content::ReadContentRequest { digest: digest.to_owned() };
        let messages = client.read(in_namespace(request, None)?).await?.into_inner();
        Ok(messages.map_ok(|message| message.data.into()).map_err(std::io::Error::other).boxed())
    }

    /// Writes one blob; containerd verifies its digest. `labels` tell containerd's garbage collector what the blob refers to. If the blob exists, only
    /// its labels are set.
    pub async fn write_blob(
        &self,
        lease: &Lease,
        digest: &str,
        data: bytes_source::BlobSource,
        labels: BTreeMap<String, String>,
    ) -> Result<()> {
        if self.hold_blob(lease, digest).await? {
            return self.label_blob(Some(lease), digest, labels).await;
        }
        let reference = format!("coracle-{digest}");
        let (failure, mut failed) = tokio::sync::oneshot::channel();
        let requests = bytes_source::requests(reference.clone(), digest.to_owned(), data, labels, failure);
        let mut client = content::content_client::ContentClient::new(self.channel.clone());
        let answers = client.write(in_namespace(requests, Some(lease))?).await;
        let outcome = async {
            let mut answers = answers?.into_inner();
            while answers.message().await?.is_some() {}
            failed
                .try_recv()
                .map_or(Ok(()), |error| Err(tonic::Status::data_loss(format!("reading {digest}: {error}"))))
        };
        match outcome.await {
            Ok(()) => Ok(()),
            Err(status) if status.code() == tonic::Code::AlreadyExists => Ok(()),
            Err(status) => {
                // A partly written blob under the same reference would make the next attempt fail.
                let abort = content::AbortRequest { r#ref: reference };
                let _ = client.abort(in_namespace(abort, Some(lease))?).await;
                Err(status.into())
            }
        }
    }

    /// Sets these labels of a blob. An empty value removes its label.
    pub async fn label_blob(
        &self,
        lease: Option<&Lease>,
        digest: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<()> {
        if labels.is_empty() {
            return Ok(());
        }
        let paths = labels.keys().map(|key| format!("labels.{key}")).collect();
        let info = content::Info { digest: digest.to_owned(), size: 0, labels };
        let request = content::UpdateRequest { info: Some(info), update_mask: Some(content::FieldMask { paths }) };
        let mut client = content::content_client::ContentClient::new(self.channel.clone());
        client.update(in_namespace(request, lease)?).await?;
        Ok(())
    }

    /// The current target of `name`.
    pub async fn image(&self, name: &str) -> Result<Option<Descriptor>> {
        let mut client = images::images_client::ImagesClient::new(self.channel.clone());
        match client.get(in_namespace(images::GetImageRequest { name: name.to_owned() }, None)?).await {
            Ok(answer) => Ok(answer.into_inner().image.and_then(|image| image.target).map(|target| Descriptor {
                media_type: target.media_type,
                digest: target.digest,
                size: target.size,
            })),
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    /// Creates or moves `name` to point at `target`. CRI learns of the change from containerd's own event.
    pub async fn put_image(&self, name: &str, target: &Descriptor, labels: BTreeMap<String, String>) -> Result<()> {
        let target = images::Descriptor {
            media_type: target.media_type.clone(),
            digest: target.digest.clone(),
            size: target.size,
            annotations: BTreeMap::new(),
        };
        let image = images::Image { name: name.to_owned(), labels, target: Some(target) };
        let mut client = images::images_client::ImagesClient::new(self.channel.clone());
        let create = images::CreateImageRequest { image: Some(image.clone()) };
        match client.create(in_namespace(create, None)?).await {
            Ok(_) => return Ok(()),
            Err(status) if status.code() == tonic::Code::AlreadyExists => {}
            Err(status) => return Err(status.into()),
        }
        let update = images::UpdateImageRequest { image: Some(image), update_mask: None };
        client.update(in_namespace(update, None)?).await?;
        Ok(())
    }

    /// Removes one name of an image. CRI's own call would remove all.
    pub async fn delete_image_name(&self, name: &str) -> Result<()> {
        let mut client = images::images_client::ImagesClient::new(self.channel.clone());
        client.delete(in_namespace(images::DeleteImageRequest { name: name.to_owned() }, None)?).await?;
        Ok(())
    }
}

/// Adds the namespace and the lease, which containerd reads from the headers of the call.
pub(crate) fn in_namespace<T>(message: T, lease: Option<&Lease>) -> Result<Request<T>> {
    let mut request = Request::new(message);
    let headers = request.metadata_mut();
    headers.insert("containerd-namespace", MetadataValue::from_static(NAMESPACE));
    if let Some(Lease(id)) = lease {
        let id = MetadataValue::try_from(id.as_str())
            .map_err(|_| Error::Endpoint { endpoint: id.clone(), reason: "not a lease name".into() })?;
        headers.insert("containerd-lease", id);
    }
    Ok(request)
}

/// The label that marks an image as CRI's own, and the one that protects it from image garbage collection.
pub fn cri_image_labels(pinned: bool) -> BTreeMap<String, String> {
    let mut labels: BTreeMap<_, _> =
        [("io.cri-containerd.image".to_owned(), "managed".to_owned())].into_iter().collect();
    if pinned {
        labels.insert("io.cri-containerd.pinned".to_owned(), "pinned".to_owned());
    }
    labels
}

/// How long the lease of an import lives if this process dies.
pub const LEASE_LIFETIME: Duration = Duration::from_secs(3600);

/// Whether the runtime reports itself as containerd.
pub fn is_containerd(version: &v1::VersionResponse) -> bool {
    version.runtime_name == "containerd"
}
