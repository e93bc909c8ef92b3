//! Asks the CA when to renew a certificate (RFC 9773). A CA asks for an early renewal before it revokes.
//!
//! The request needs no account, so it does not go through the library, which would sign in first.

use component_base::hash::fnv32a;
use component_base::http::BoxError;
use instant_acme::CertificateIdentifier;
use jiff::Timestamp;
use serde_json::Value;

use crate::plan::ADVICE_SECONDS_MAX;
use crate::records::{RenewalAdvice, SignedCertificate};
use crate::transport::CaTransport;

const PAUSE_MIN: i64 = 60;
/// Without `Retry-After`.
const PAUSE_USUAL: i64 = 6 * 3600;
const PAUSE_AFTER_ERROR: i64 = 3600;

/// The name by which the CA knows the first certificate of a chain.
pub fn identifier(chain: &str) -> Option<CertificateIdentifier<'static>> {
    CertificateIdentifier::try_from(pki::tls::certs_from_pem(chain.as_bytes()).ok()?.first()?).ok()
}

/// If the CA does not answer, its last advice stays.
pub async fn ask(directory: &str, certificate: &SignedCertificate) -> RenewalAdvice {
    fetch(directory, &certificate.chain).await.unwrap_or_else(|error| {
        tracing::debug!(%error, hosts = ?certificate.facts.hosts, "the CA does not say when to renew");
        RenewalAdvice { ask_at: Timestamp::now().as_second() + PAUSE_AFTER_ERROR, ..certificate.advice }
    })
}

async fn fetch(directory: &str, chain: &str) -> Result<RenewalAdvice, BoxError> {
    let transport = CaTransport::new()?;
    let urls: Value = apimachinery::json::from_slice(&transport.get(directory).await?)?;
    let Some((base, name)) = urls["renewalInfo"].as_str().zip(identifier(chain)) else {
        return Ok(RenewalAdvice { renew_at: None, ask_at: Timestamp::now().as_second() + ADVICE_SECONDS_MAX });
    };

    let url = format!("{}/{name}", base.trim_end_matches('/'));
    let info: Value = apimachinery::json::from_slice(&transport.get(&url).await?)?;
    let advice = read_advice(&info, chain, transport.pauses().poll_at, Timestamp::now().as_second());
    Ok(advice.ok_or("its window is unreadable")?)
}

/// The certificate chooses the moment in the window, so the renewals are spread, and every leader finds the same one.
fn read_advice(info: &Value, chain: &str, retry_at: i64, now: i64) -> Option<RenewalAdvice> {
    let [start, end] = ["start", "end"].map(|edge| info["suggestedWindow"][edge].as_str()?.parse::<Timestamp>().ok());
    let (start, end) = start.zip(end).filter(|(start, end)| start < end)?;
    let offset = i64::from(fnv32a(chain.as_bytes())) % (end.as_second() - start.as_second()).max(1);

    let pause = if retry_at == 0 { PAUSE_USUAL } else { (retry_at - now).clamp(PAUSE_MIN, ADVICE_SECONDS_MAX) };
    Some(RenewalAdvice { renew_at: Some(start.as_second() + offset), ask_at: now + pause })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_renewal_lies_in_the_window_and_the_pause_has_limits() {
        let window = |start, end| json!({"suggestedWindow": {"start": start, "end": end}});
        let (one, two) = ("1970-01-01T01:00:00Z", "1970-01-01T03:00:00+01:00");
        for (retry_at, ask_at) in [(0, 100 + PAUSE_USUAL), (101, 160), (900, 900), (1 << 40, 100 + ADVICE_SECONDS_MAX)]
        {
            let advice = read_advice(&window(one, two), "chain", retry_at, 100).unwrap();
            assert!((3600..7200).contains(&advice.renew_at.unwrap()));
            assert_eq!(advice.ask_at, ask_at);
        }
        for unreadable in [window(two, one), window(one, one), window(one, "soon"), json!([])] {
            assert_eq!(read_advice(&unreadable, "chain", 0, 100), None);
        }
    }
}
