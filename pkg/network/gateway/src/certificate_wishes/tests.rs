//! Tables of Ingresses and what they get.

use serde_json::{Value, from_value, json};

use super::*;
use crate::host_owners::CertificateHolders;
use crate::tests::conformance::certificates::list_wanted;
use crate::tests::conformance::short_form::ingresses_by_age as ingresses;

const CA: &str = "https://ca.example/directory";

/// The Secrets `bought`, `issued` of cert-manager, and `own` and `acme-served` of Coracle exist.
fn find_secret(key: &ObjectKey) -> Option<Arc<Secret>> {
    let annotations: Value = match key.name.as_str() {
        "bought" => json!({}),
        "issued" => json!({"cert-manager.io/certificate-name": "web"}),
        "own" | "acme-served" => {
            json!({"coracle.io/acme": TlsContents { mark: None, chain: b"", key: b"" }.mark_for(CA)})
        }
        _ => return None,
    };
    Some(Arc::new(from_value(json!({"metadata": {"annotations": annotations}})).unwrap()))
}

/// The cluster has cert-manager.
fn wishes<'a>(ingresses: &'a [Arc<Ingress>], owners: &'a HostOwners) -> CertificateWishes<'a> {
    CertificateWishes::new(&WishInputs {
        ingresses,
        redirects: &[],
        gateways: &[],
        owners,
        has_cert_manager: true,
        find_secret: &find_secret,
    })
}

/// The wanted Secrets with their hosts, and the texts of the Events.
fn judge(ingresses: &[Arc<Ingress>], mode: AcmeMode<'_>) -> (String, String) {
    let owners = HostOwners::new(ingresses, CertificateHolders::new(), Default::default());
    let judged = wishes(ingresses, &owners).judge(mode, |_| false);
    (list_wanted(&judged.requests), judged.notices.iter().map(|(_, notice)| notice.describe().1).collect())
}

#[test]
fn a_value_that_is_no_boolean_gets_an_event() {
    let has_event = |value| {
        let all = ingresses(&format!("n/x nginx Prefix:a/ one tls kubernetes.io/tls-acme={value}"));
        CertificateUser::ingress(&all[0].metadata).find_unreadable_wish().is_some()
    };
    assert_eq!(["yes", "True", "false"].map(has_event), [true, false, false]);
}

#[test]
fn a_namespace_gets_certificates_for_its_own_hosts_and_secrets() {
    for (lines, wanted, event) in [
        ("n/x nginx Prefix:a/ one tls", "", ""),
        ("n/x nginx Prefix:a/ one tls kubernetes.io/tls-acme=false", "", ""),
        ("n/x nginx Prefix:a/ one tls ACME", "n/tls=a", ""),
        ("n/x nginx Prefix:a/ one own ACME", "n/own=a", ""),
        ("n/x nginx Prefix:a/ one ACME", "n/acme-a=a", ""),
        ("n/x traefik Prefix:a/ one tls RESOLVER", "n/tls=a", ""),
        ("n/x traefik Prefix:a/ one RESOLVER; n/y traefik Prefix:a/b one RESOLVER", "n/acme-a=a", ""),
        ("n/x nginx Prefix:a/ one tls ACME; n/y nginx Prefix:b/ one tls ACME", "n/tls=a,b", ""),
        ("n/x traefik Prefix:a.b/ one RESOLVER; n/y traefik Prefix:*.b/ one bought", "", ""),
        ("n/x nginx Prefix:a/ one bought ACME", "", "somebody else has written the Secret bought"),
        ("n/x nginx Prefix:a/ one issued ACME", "", "leaves the host to cert-manager"),
        ("n/x nginx Prefix:a/ one tls ACME cert-manager.io/cluster-issuer=le", "", "leaves the host to cert-manager"),
        ("n/x nginx Prefix:a/ one tls ACME; n/y nginx Prefix:b/ one tls cert-manager.io/issuer=le", "", "cert-manager"),
        ("n/x nginx Prefix:*.a/ one tls ACME", "", "cert-manager"),
        ("n/x traefik Prefix:*.a/ one RESOLVER", "", "cert-manager"),
        ("n/x traefik Prefix:/ one RESOLVER", "", "without a host"),
        ("n/x nginx Prefix:a/ one; m/y nginx Prefix:a/b one tls ACME", "", "belongs to the namespace n"),
    ] {
        let (found, events) = judge(&ingresses(lines), AcmeMode::On(CA));
        assert_eq!(found, wanted, "{lines}");
        assert!(events.contains(event) && events.is_empty() == event.is_empty(), "{lines}: {events}");
    }
}

#[test]
fn a_host_in_spec_tls_needs_a_rule_of_the_same_namespace() {
    for (lines, wanted) in [
        ("n/x nginx Prefix:c/ one tls ACME", ""),
        ("n/x nginx Prefix:*.b/ one tls ACME", "n/tls=a.b"),
        ("n/x nginx Prefix:*.b/ one tls ACME; m/y nginx Prefix:a.b/ one", ""),
    ] {
        let mut all = ingresses(lines);
        Arc::make_mut(&mut all[0]).spec.tls[0].hosts = vec!["a.b".to_owned()];
        assert_eq!(judge(&all, AcmeMode::On(CA)).0, wanted, "{lines}");
    }
}

#[test]
fn spec_tls_may_lack_the_name_of_the_secret() {
    let mut all = ingresses("n/x traefik Prefix:a/ one tls RESOLVER");
    Arc::make_mut(&mut all[0]).spec.tls[0].secret_name.clear();
    assert_eq!(judge(&all, AcmeMode::On(CA)), ("n/acme-a=a".to_owned(), String::new()));
}

#[test]
fn without_the_setting_an_event_names_it_and_fetched_certificates_are_served() {
    let all = ingresses("n/x traefik Prefix:served/ one RESOLVER; m/y traefik Prefix:served/b one RESOLVER");
    let (wanted, events) = judge(&all, AcmeMode::Off);
    assert!(wanted.is_empty() && events.contains("acme-email"), "{events}");
    let (wanted, events) = judge(&all, AcmeMode::Rehearsal);
    assert!(wanted.is_empty() && events.contains("A rehearsal orders no"), "{events}");

    let owners = HostOwners::new(&all, CertificateHolders::new(), Default::default());
    let served = Vec::from_iter(wishes(&all, &owners).unnamed_secrets());
    assert_eq!(served, [("served".to_owned(), ObjectKey::new("n", "acme-served"))]);
}
