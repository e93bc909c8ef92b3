//! Splits a blob into the messages of one write to containerd.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use tokio::sync::oneshot;

use crate::containerd_proto::content::{WriteAction, WriteContentRequest};

/// The blob data in one message; gRPC's own limit is 4 MiB.
const CHUNK_BYTES: u64 = 1 << 20;

pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The bytes of a blob. Nothing is read unless the blob is written.
pub struct BlobSource {
    pub size: u64,
    pub chunks: Chunks,
}

impl BlobSource {
    pub fn memory(data: Vec<u8>) -> Self {
        let data = Bytes::from(data);
        Self::ranges(data.len() as u64, move |at, length| Ok(data.slice(at as usize..).slice(..length)))
    }

    /// A range of a file, such as an entry of a tar archive.
    pub fn file(file: File, offset: u64, size: u64) -> Self {
        Self::ranges(size, move |at, length| {
            let mut chunk = vec![0; length];
            file.read_exact_at(&mut chunk, offset + at).map(|()| chunk.into())
        })
    }

    fn ranges(size: u64, read: impl Fn(u64, usize) -> io::Result<Bytes> + Send + 'static) -> Self {
        let starts = (0..size.div_ceil(CHUNK_BYTES)).map(|number| number * CHUNK_BYTES);
        Self {
            size,
            chunks: stream::iter(starts).map(move |at| read(at, (size - at).min(CHUNK_BYTES) as usize)).boxed(),
        }
    }
}

/// The data messages, then the commit. An error of the source ends them early and goes to `failure`.
pub(crate) fn requests(
    reference: String,
    digest: String,
    source: BlobSource,
    labels: BTreeMap<String, String>,
    failure: oneshot::Sender<io::Error>,
) -> impl Stream<Item = WriteContentRequest> + Send + 'static {
    let total = source.size;
    let first = WriteContentRequest {
        action: WriteAction::Write as i32,
        r#ref: reference,
        total: i64::try_from(total).unwrap_or(i64::MAX),
        expected: digest,
        ..WriteContentRequest::default()
    };
    stream::unfold(Some((source.chunks, first, labels, failure)), |state| async move {
        let (mut chunks, mut next, labels, failure) = state?;
        let error = match chunks.next().await {
            None => return Some((WriteContentRequest { action: WriteAction::Commit as i32, labels, ..next }, None)),
            Some(Ok(chunk)) if chunk.len() as u64 <= (next.total - next.offset).unsigned_abs() => {
                let message = WriteContentRequest { data: chunk.to_vec(), ..next.clone() };
                next.offset += i64::try_from(chunk.len()).unwrap_or(i64::MAX);
                return Some((message, Some((chunks, next, labels, failure))));
            }
            Some(Ok(_)) => io::Error::other("it is larger than its manifest says"),
            Some(Err(error)) => error,
        };
        // Fails only if the write has ended for another reason.
        let _ = failure.send(error);
        None
    })
}
