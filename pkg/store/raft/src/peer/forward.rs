//! Sends writes to the leader. Writes that arrive while others are on their way share the next batch.
//!
//! Batches travel on streams that stay open: a call of its own takes six messages where two will do. A batch owns its
//! stream, and passes it on only after its last reply. So no reply can reach a write of another batch.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::{Response, Status, Streaming};

use super::links::{Client, PeerLink};
use super::questions::OpenStream;
use super::{proto, wire};
use crate::ProposeError;
use crate::batch::{Answer, HEAD_START, Proposal, RoundLimits};
use crate::errors::{not_sent, refused_before};

/// Calls in flight: the leader writes those of one to its disk while the next arrives.
const CALLS: RoundLimits = RoundLimits { concurrent: 2, head_start: Some(HEAD_START) };
/// A stream keeps buffers as large as its messages, so none stays open after a larger batch or larger replies.
const STREAM_BYTES_MAX: usize = 128 << 10;

type WriteStream = OpenStream<proto::ProposeManyRequest, Streaming<proto::ProposeReply>>;

/// Sends a transaction to the leader at the other end of the link. The leader has `limit` to answer.
pub(crate) fn propose(link: &Arc<PeerLink>, transaction: Bytes, limit: Duration) -> oneshot::Receiver<Answer> {
    let leader = link.clone();
    link.writes.propose(transaction, CALLS, move |batch| send(leader.clone(), batch, limit))
}

/// Sends writes and passes every answer on when it arrives.
pub(crate) async fn send(link: Arc<PeerLink>, batch: Vec<Proposal>, limit: Duration) {
    let (transactions, waiting): (Vec<_>, Vec<_>) = batch.into_iter().map(|p| (p.transaction, p.done)).unzip();
    let mut replies = ask(&link, transactions, limit).await.unwrap_or_else(ForwardedReplies::Failed);
    let mut progress = ReplyProgress::default();
    for done in waiting {
        // Fails only if the caller has given up.
        drop(done.send(replies.next(&link, limit, &mut progress).await));
    }

    if let ForwardedReplies::OnStream(stream) = replies
        && progress.bytes <= STREAM_BYTES_MAX
    {
        link.write_streams.release(stream);
    }
}

/// The leader's answers, in the order of the writes.
enum ForwardedReplies {
    OnStream(WriteStream),
    OfCall(Streaming<proto::ProposeReply>),
    /// The answer to all remaining writes.
    Failed(ProposeError),
}

/// The replies to a batch that have arrived.
#[derive(Default)]
struct ReplyProgress {
    count: usize,
    bytes: usize,
}

impl ForwardedReplies {
    async fn next(&mut self, link: &PeerLink, limit: Duration, progress: &mut ReplyProgress) -> Answer {
        let arriving = match self {
            Self::OnStream(OpenStream { answers, .. }) | Self::OfCall(answers) => answers,
            Self::Failed(error) => return Err(error.clone()),
        };

        // The leader may refuse a batch as a whole. After any other failure, the fates of its writes are unknown.
        let error = match timeout(limit, arriving.message()).await {
            Ok(Ok(Some(reply))) => {
                progress.count += 1;
                progress.bytes += reply.outcome.len();
                return wire::read_propose_reply(reply);
            }
            Ok(Err(status)) if progress.count == 0 => failed(link, &status),
            _ => ProposeError::Timeout,
        };

        // A late reply must not go to the next write.
        *self = Self::Failed(error.clone());
        Err(error)
    }
}

async fn ask(
    link: &Arc<PeerLink>,
    transactions: Vec<Bytes>,
    limit: Duration,
) -> Result<ForwardedReplies, ProposeError> {
    let mut client = link.client().await.map_err(not_sent)?;
    if transactions.iter().map(Bytes::len).sum::<usize>() <= STREAM_BYTES_MAX {
        let stream = reserve_stream(link, client, limit).await.map_err(not_sent)?;
        let sent = stream.questions.unbounded_send(proto::ProposeManyRequest { transactions });
        sent.map_err(|_| not_sent(io::Error::from(io::ErrorKind::BrokenPipe)))?;
        return Ok(ForwardedReplies::OnStream(stream));
    }

    let request = link.request(proto::ProposeManyRequest { transactions });
    // From here on the leader may have received them.
    match timeout(limit, client.propose_many(request)).await {
        Ok(Ok(replies)) => Ok(ForwardedReplies::OfCall(replies.into_inner())),
        Ok(Err(status)) => Err(failed(link, &status)),
        Err(_) => Err(ProposeError::Timeout),
    }
}

async fn reserve_stream(link: &PeerLink, mut client: Client, limit: Duration) -> io::Result<WriteStream> {
    let open = |batches| async move { client.propose_batches(link.request(batches)).await.map(Response::into_inner) };
    timeout(limit, link.write_streams.reserve(open)).await?.map_err(|status| link.failed(&status))
}

fn failed(link: &PeerLink, status: &Status) -> ProposeError {
    let error = link.failed(status);
    if refused_before(status) { not_sent(error) } else { ProposeError::Timeout }
}
