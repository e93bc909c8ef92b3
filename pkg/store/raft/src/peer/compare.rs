//! The caller's side of a comparison of timelines.

use std::io;

use futures::future::BoxFuture;

use super::{proto, wire};
use crate::forks::ForkWatch;

/// The reply to one call.
pub(crate) type CompareCall<'a> = BoxFuture<'a, io::Result<proto::CompareReply>>;

/// Compares this member's timeline with that of `member`, and records the result. If the other side has to act on it, a
/// second call reports it there.
pub(super) async fn compare<'a>(
    forks: &ForkWatch,
    member: u64,
    call: impl Fn(proto::CompareRequest) -> CompareCall<'a>,
) -> io::Result<()> {
    let request = wire::compare_request(&forks.position()?);
    let reply = call(request.clone()).await?;

    let theirs = wire::read_position(reply.position);
    let is_diverged = reply.diverged || forks.difference_to(&theirs)?.is_diverged;
    forks.note(member, theirs, is_diverged);
    if is_diverged || reply.wants_report {
        call(proto::CompareRequest { diverged: Some(is_diverged), ..request }).await?;
    }
    Ok(())
}
