//! Removes old certificate requests: an hour after the decision, a day after creation if nobody decided, and when their
//! certificate has expired.

use std::time::Duration;

use apimachinery::stored_time::credible;
use client::Api;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;

use super::{APPROVED, DENIED, FAILED, certificate, conditions, follow};
use crate::skeleton::{ControllerContext, Error, SyncResult, delete_uid, ignore_not_found};

const NAME: &str = "csrcleaner";
const DECIDED: SignedDuration = SignedDuration::from_hours(1);
const PENDING: SignedDuration = SignedDuration::from_hours(24);

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    follow(context, NAME, |context, request| async move { sync(&context, &request).await }).await
}

async fn sync(context: &ControllerContext, request: &CertificateSigningRequest) -> SyncResult {
    let Some(end) = end(request, context.now()) else { return Ok(None) };
    let left = end.duration_since(context.now());
    if left > SignedDuration::ZERO {
        return Ok(Some(Duration::try_from(left).unwrap_or_default()));
    }
    let name = request.metadata.name.as_deref().unwrap_or("");
    tracing::debug!(csr = name, "removing an old certificate request");
    let api: Api<CertificateSigningRequest> = Api::all(context.client.clone());
    let uid = request.metadata.uid.as_deref().unwrap_or("");
    ignore_not_found(api.delete(name, &delete_uid(uid)).await)?;
    Ok(None)
}

/// When the request is to be removed; `None` if not by itself.
pub(super) fn end(request: &CertificateSigningRequest, now: Timestamp) -> Option<Timestamp> {
    let created = request.metadata.creation_timestamp.as_ref().map(|time| time.0);
    if conditions(request).is_empty() {
        return credible(created?, now).checked_add(PENDING).ok();
    }
    let issued = certificate(request);
    let decided = conditions(request).iter().filter(|condition| match condition.type_.as_str() {
        DENIED | FAILED => true,
        APPROVED => issued.is_some(),
        _ => false,
    });
    let decided =
        decided.filter_map(|condition| credible(condition.last_update_time.as_ref()?.0, now).checked_add(DECIDED).ok());
    let expired = issued.and_then(|pem| {
        let block = pki::inspect::pem_blocks(std::str::from_utf8(pem).ok()?).into_iter().next()?;
        Timestamp::from_second(pki::inspect::certificate_facts(&block.der)?.not_after).ok()
    });
    decided.chain(expired).min()
}
