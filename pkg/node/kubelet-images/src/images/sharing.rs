//! Shares images between nodes under the same rule as between pods: a private image needs its login.

use std::sync::Arc;

use apimachinery::image::stored_name;
use futures::StreamExt as _;

use super::ImageManager;
use super::records::Credential;
use crate::import::{self, Error};
use crate::peers::{self, OfferedImage, Peer, PeerOffer, tree};

impl ImageManager {
    /// Describes an image to another node, or reads one of its blobs. `None` if it is missing, or not for that node.
    pub async fn offer(&self, name: &str, digest: Option<&str>, proofs: &str) -> Result<Option<PeerOffer>, Error> {
        let (Some(_), Some(containerd)) = (&self.sources.peers, &self.sources.containerd) else { return Ok(None) };
        let Some(name) = stored_name(name) else { return Ok(None) };
        let Some(found) = self.service.image_status(&name).await? else { return Ok(None) };
        let Some(proof) = self.records.allow_peer(&found, proofs) else { return Ok(None) };
        let Some(target) = containerd.image(&name).await? else { return Ok(None) };
        let Some(digest) = digest else {
            let media_type = target.media_type;
            let digest = target.digest;
            let size = target.size;
            return Ok(Some(PeerOffer::Image(OfferedImage { media_type, digest, size, proof })));
        };
        let open = async |digest: String| match containerd.has_blob(&digest).await? {
            true => Ok(Some(containerd.read_blob(&digest).await?)),
            false => Ok(None),
        };
        // Otherwise the name of a public image would open every blob.
        if !tree::blobs(target, open).await?.iter().any(|blob| blob.descriptor.digest == digest) {
            return Ok(None);
        }
        Ok(open(digest.to_owned()).await?.map(PeerOffer::Blob))
    }

    /// Gets an image from the first peer that delivers it, and returns its id. Otherwise it adds the reason to `failures`.
    pub(super) async fn fetch(
        self: &Arc<Self>,
        image: &str,
        credentials: &[Credential],
        failures: &mut Vec<String>,
    ) -> Option<String> {
        let peers = self.sources.peers.as_ref()?;
        let name = stored_name(image)?;
        let proofs: Vec<String> = credentials.iter().map(Credential::login_proof).collect();
        let mut offers = peers::offers(peers, &name, &proofs.join(",")).await;
        let mut failure = "no other node offers the image to this pod".to_owned();
        while let Some((peer, offered)) = offers.next().await {
            let credential = credentials.iter().find(|one| Some(one.login_proof()) == offered.proof);
            match self.fetch_from(&peer, &offered, image, credential).await {
                Ok(id) => {
                    tracing::info!(image, peer = %peer.address, "fetched an image from another node");
                    return Some(id);
                }
                Err(error) => failure = format!("from the node at {}: {error}", peer.address),
            }
        }
        failures.push(failure);
        None
    }

    async fn fetch_from(
        self: &Arc<Self>,
        peer: &Peer,
        offered: &OfferedImage,
        image: &str,
        credential: Option<&Credential>,
    ) -> Result<String, Error> {
        let wrong = |why: &str| Error::Peer(why.to_owned());
        let containerd = self.sources.containerd.as_ref().ok_or_else(|| wrong("sharing is off"))?;
        if peer.name.split_once('@').is_some_and(|(_, digest)| digest != offered.digest) {
            return Err(wrong("it offers another digest"));
        }
        if offered.proof.is_some() && credential.is_none() {
            return Err(wrong("it names a login that this pod does not have"));
        }
        let _turn = self.fetching.lock().await;
        let parts = peer.parts(offered.target()).await?;
        let _lock = if credential.is_some() { self.lock_name(image, false).await? } else { None };
        import::add(containerd, &*self.service, parts, &[(peer.name.clone(), offered.target())]).await?;
        let found =
            self.service.image_status(image).await?.ok_or_else(|| wrong("the runtime does not accept the image"))?;
        self.records.pulled(&found.id, credential);
        Ok(found.id)
    }
}
