//! The part of a VolumeAttachment that this controller reads; there may be one for each volume.

use compact_str::CompactString;
use serde::Deserialize;

/// A view of its own: the scheduler's needs neither the status nor the UID.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Attachment {
    metadata: AttachmentMetadata,
    spec: AttachmentSpec,
    status: AttachmentStatus,
}

client::cached!(Attachment, "storage.k8s.io", "v1", "volumeattachments", at metadata);

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AttachmentMetadata {
    namespace: CompactString,
    name: CompactString,
    uid: CompactString,
    resource_version: CompactString,
    deletion_timestamp: Option<CompactString>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AttachmentSpec {
    node_name: CompactString,
    source: AttachmentSource,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "WireSource")]
struct AttachmentSource(CompactString);

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WireSource {
    persistent_volume_name: CompactString,
    inline_volume_spec: InlineSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct InlineSpec {
    csi: Option<volume_binding::CsiSource>,
}

impl From<WireSource> for AttachmentSource {
    fn from(source: WireSource) -> Self {
        let inline = source.inline_volume_spec.csi.map(|csi| csi::in_use(&csi.driver, &csi.volume_handle).into());
        Self(inline.unwrap_or(source.persistent_volume_name))
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AttachmentStatus {
    attached: bool,
    attach_error: Option<AttachError>,
}

/// An attacher's error. Each attempt has its own time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct AttachError {
    time: Option<CompactString>,
    pub message: CompactString,
}

impl Attachment {
    pub fn name(&self) -> &CompactString {
        &self.metadata.name
    }

    pub fn uid(&self) -> &CompactString {
        &self.metadata.uid
    }

    pub fn node(&self) -> &CompactString {
        &self.spec.node_name
    }

    /// The PersistentVolume, or the name of an [inline](super::inline) volume.
    pub fn volume(&self) -> &CompactString {
        &self.spec.source.0
    }

    pub fn is_deleting(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    pub fn is_attached(&self) -> bool {
        self.status.attached
    }

    pub fn fault(&self) -> Option<&AttachError> {
        self.status.attach_error.as_ref()
    }

    /// Whether it has the name that Kubernetes gives. Others are removed by whoever created them.
    pub fn is_ours(&self) -> bool {
        let hash = self.metadata.name.strip_prefix("csi-");
        hash.is_some_and(|hash| hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }
}
