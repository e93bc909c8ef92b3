//! Fetches images from other nodes, over the kubelet's port with certificates on both sides.
//!
//! `GET /images?name=N` describes an image, and `&digest=D` reads one of its blobs. The fetching node reads the manifests
//! itself, and every blob is verified by its digest.

pub(crate) mod tree;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::json;
use component_base::http::{Body, open_http1};
use component_base::task;
use cri::bytes_source::{BlobSource, Chunks};
use cri::containerd::Descriptor;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::{Request, StatusCode, header};
use http_body_util::BodyExt as _;
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::import::{Error, ImageBlob};

pub const PATH: &str = "/images";
/// The header with the hashes of the pod's logins, separated by commas.
pub const PROOFS: &str = "coracle-image-proofs";
/// The time for a peer's answer, and the longest pause within a blob.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const ASKED_AT_ONCE: usize = 16;

/// The other nodes.
#[derive(Clone)]
pub struct ImagePeers {
    /// Presents this node's certificate.
    pub tls: Arc<rustls::ClientConfig>,
    /// Returns the addresses of their kubelets.
    pub find: Arc<dyn Fn() -> BoxFuture<'static, Vec<SocketAddr>> + Send + Sync>,
}

pub enum PeerOffer {
    Image(OfferedImage),
    Blob(Chunks),
}

/// An image that a node has.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OfferedImage {
    pub media_type: String,
    pub digest: String,
    pub size: i64,
    /// The proof that opened a private image.
    pub proof: Option<String>,
}

impl OfferedImage {
    pub(crate) fn target(&self) -> Descriptor {
        Descriptor { media_type: self.media_type.clone(), digest: self.digest.clone(), size: self.size }
    }
}

/// One node as the source of one image.
#[derive(Clone)]
pub(crate) struct Peer {
    pub address: SocketAddr,
    pub name: String,
    proofs: String,
    tls: TlsConnector,
}

/// The nodes that offer an image, in the order of their answers.
pub(crate) async fn offers(peers: &ImagePeers, name: &str, proofs: &str) -> BoxStream<'static, (Peer, OfferedImage)> {
    let mut tls = (*peers.tls).clone();
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let tls = TlsConnector::from(Arc::new(tls));
    let mut addresses = (peers.find)().await;
    addresses.shuffle(&mut rand::rng());
    let peer = |address| Peer { address, name: name.to_owned(), proofs: proofs.to_owned(), tls: tls.clone() };
    let all: Vec<Peer> = addresses.into_iter().map(peer).collect();
    // In tasks, so that the questions go on while the caller tries an offer.
    let answers = stream::iter(all).map(|peer| task::spawn_returning(peer.offer())).buffer_unordered(ASKED_AT_ONCE);
    answers.filter_map(|answer| std::future::ready(answer.ok().flatten())).boxed()
}

impl Peer {
    async fn offer(self) -> Option<(Self, OfferedImage)> {
        let asking = async { tree::document(self.get(None).await?.ok_or(io::ErrorKind::NotFound)?).await };
        let answer = asking.await.inspect_err(|error| tracing::debug!(peer = %self.address, %error, "no offer"));
        json::from_slice(&answer.ok()?).ok().map(|offered| (self, offered))
    }

    /// The blobs of the image for this machine, leaves first. A layer is read only when it is written.
    pub async fn parts(&self, target: Descriptor) -> Result<Vec<ImageBlob>, Error> {
        let open = |digest: String| async move {
            self.get(Some(&digest)).await.map_err(|error| Error::Peer(error.to_string()))
        };
        let part = |tree::Blob { descriptor, document, references }| {
            let peer = self.clone();
            let digest = descriptor.digest.clone();
            let opening =
                async move { peer.get(Some(&digest)).await?.ok_or_else(|| io::Error::other("the node lacks it")) };
            let later = BlobSource {
                size: descriptor.size.unsigned_abs(),
                chunks: stream::once(opening).try_flatten().boxed(),
            };
            ImageBlob { digest: descriptor.digest, source: document.map_or(later, BlobSource::memory), references }
        };
        Ok(tree::blobs(target, open).await?.into_iter().map(part).collect())
    }

    /// `None` if the node does not have it.
    async fn get(&self, digest: Option<&str>) -> io::Result<Option<Chunks>> {
        let pairs = [("name", self.name.as_str())].into_iter().chain(digest.map(|digest| ("digest", digest)));
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        let request = Request::get(format!("{PATH}?{query}")).header(header::HOST, self.address.to_string());
        let request = request.header(PROOFS, &self.proofs).body(Body::default()).map_err(io::Error::other)?;
        let sending = async {
            let stream = self.tls.connect(self.address.ip().into(), TcpStream::connect(self.address).await?).await?;
            let mut sender = open_http1(Box::new(stream)).await.map_err(io::Error::other)?;
            sender.send_request(request).await.map_err(io::Error::other)
        };
        let response = timeout(ANSWER_TIMEOUT, sending).await??;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Ok(None),
            other => return Err(io::Error::other(format!("it answers {other}"))),
        }
        let chunks = stream::try_unfold(response.into_body().into_data_stream(), |mut body| async move {
            let chunk = timeout(STALL_TIMEOUT, body.try_next()).await?.map_err(io::Error::other)?;
            Ok(chunk.map(|chunk| (chunk, body)))
        });
        Ok(Some(chunks.boxed()))
    }
}
