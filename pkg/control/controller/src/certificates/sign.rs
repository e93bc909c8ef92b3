//! Signs approved requests with the cluster's CAs.

use std::sync::Arc;
use std::time::Duration;

use client::Api;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::PostParams;
use pki::{CertificateAuthority, CsrError, Sans, SignerName};

use super::{APPROVED, FAILED, certificate, condition, follow, parse, usages, with_condition};
use crate::skeleton::{ControllerContext, Error, SyncResult, ignore_not_found};

const NAME: &str = "certificate";

/// The CAs of the built-in signers.
#[derive(Clone, Debug)]
pub struct CsrSigners {
    /// Signs client certificates of users and nodes.
    pub client_ca: CertificateAuthority,
    /// Signs serving certificates of kubelets.
    pub server_ca: CertificateAuthority,
    /// Names and addresses of API servers besides those in the `kubernetes` EndpointSlice. No node gets a serving
    /// certificate for them.
    pub reserved: Sans,
}

pub async fn run(context: ControllerContext, signers: CsrSigners) -> Result<(), Error> {
    let signers = Arc::new(signers);
    follow(context, NAME, move |context, request| {
        let signers = signers.clone();
        async move { sync(&context, &signers, &request).await }
    })
    .await
}

async fn sync(context: &ControllerContext, signers: &CsrSigners, request: &CertificateSigningRequest) -> SyncResult {
    let Some(signed) = signed(signers, request)? else { return Ok(None) };
    let api: Api<CertificateSigningRequest> = Api::all(context.client.clone());
    let name = request.metadata.name.as_deref().unwrap_or("");
    ignore_not_found(api.replace_status(name, &PostParams::default(), &signed).unread().await)?;
    Ok(None)
}

/// The request with its certificate, or with a condition that says why there is none; `None` if there is nothing to do.
pub(super) fn signed(
    signers: &CsrSigners,
    request: &CertificateSigningRequest,
) -> Result<Option<CertificateSigningRequest>, Error> {
    let done = certificate(request).is_some() || condition(request, FAILED).is_some();
    if done || condition(request, APPROVED).is_none() {
        return Ok(None);
    }
    let Some((signer, subject)) = parse(request)? else { return Ok(None) };
    let authority = match signer {
        SignerName::KubeletServing => &signers.server_ca,
        SignerName::KubeApiserverClient | SignerName::KubeApiserverClientKubelet => &signers.client_ca,
    };
    let lifetime = request.spec.expiration_seconds.map(|s| Duration::from_secs(u64::try_from(s).unwrap_or(0)));
    match authority.sign_csr(signer, &subject, &usages(request), lifetime) {
        Ok(pem) => {
            let mut request = request.clone();
            request.status.get_or_insert_default().certificate = Some(ByteString(pem.into_bytes()));
            Ok(Some(request))
        }
        Err(CsrError::Sign(error)) => Err(Error::Invalid(format!("error auto signing csr: {error}"))),
        Err(refused) => Ok(Some(with_condition(request, FAILED, "SignerValidationFailure", &refused.to_string()))),
    }
}
