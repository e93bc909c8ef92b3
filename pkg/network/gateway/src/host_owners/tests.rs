//! Tables of claims, and who gets the host `a`.

use gateway_proxy::ACME_CHALLENGE;

use super::*;
use crate::tests::conformance::short_form::ingresses_by_age;

const SHOP: &str = "shop/x nginx Prefix:a/ one ACME";
const LOGIN: &str = "login/x nginx Prefix:a/oauth2 one ACME";

/// The namespace `shop` has the certificate.
fn held(secret: Option<&str>) -> CertificateHolders {
    [("a".to_owned(), CertificateHolder { namespace: "shop".to_owned(), secret: secret.map(str::to_owned) })].into()
}

#[test]
fn a_fetched_certificate_counts_before_age() {
    for (lines, holders, expected) in [
        (&[SHOP, LOGIN][..], CertificateHolders::new(), "shop"),
        (&[LOGIN, SHOP], CertificateHolders::new(), "login"),
        // After a reinstall, and in the middle of it.
        (&[LOGIN, SHOP], held(Some("tls")), "shop"),
        (&[LOGIN, SHOP], held(None), "shop"),
        (&["web/x nginx Prefix:a/ one ACME", "shop/x nginx Prefix:a/api one ACME"], held(Some("tls")), "shop"),
        (&[LOGIN], held(Some("tls")), "shop"),
        // The application has left, or moved.
        (&[LOGIN], held(None), "login"),
        (&[LOGIN, "new/x nginx Prefix:a/ one ACME"], held(Some("tls")), "new"),
        (&["new/x nginx Prefix:a/ one", "shop/x nginx Prefix:a/old one"], held(Some("tls")), "new"),
    ] {
        let owners = HostOwners::new(&ingresses_by_age(&lines.join("; ")), holders, Default::default());
        assert_eq!(owners.namespace_of("a"), Some(expected), "{lines:?}");
        assert_eq!(owners.find_reservation("a").is_some(), lines == [LOGIN] && expected == "shop", "{lines:?}");
    }
}

#[test]
fn only_the_owner_and_its_partners_answer_challenges() {
    for (lines, is_fetched, expected) in [
        (&[SHOP, LOGIN][..], true, &["shop"][..]),
        (&[SHOP, LOGIN], false, &["shop"]),
        (&[SHOP, "login/x nginx Prefix:a/ one c/shared-with=*"], false, &["shop"]),
        (&["shop/x nginx Prefix:a/ one c/shared-with=login", LOGIN], true, &["shop", "login"]),
        (&[LOGIN, SHOP], true, &["login"]),
        // A reinstall of an application with cert-manager.
        (&[LOGIN, SHOP], false, &["shop", "login"]),
    ] {
        let owners =
            HostOwners::new(&ingresses_by_age(&lines.join("; ")), CertificateHolders::new(), Default::default());
        let rights = owners.challenge_rights(&is_fetched.then_some("a").into_iter().collect());
        let path = format!("{ACME_CHALLENGE}token");
        let admitted = ["shop", "login", "other"].into_iter().filter(|namespace| rights.admit("a", &path, namespace));
        assert_eq!(Vec::from_iter(admitted), expected, "{lines:?}");
    }
}

#[test]
fn a_guest_replaces_no_certificate() {
    let owners = HostOwners::new(
        &ingresses_by_age("owner/x nginx Prefix:a.example/ one"),
        CertificateHolders::new(),
        Default::default(),
    );
    for (given, expected) in [
        (&[("a.example", "guest")][..], &["guest"][..]),
        (&[("a.example", "guest"), ("a.example", "owner")], &["owner"]),
        (&[("a.example", "guest"), ("*.example", "owner")], &["owner"]),
        (&[("*.example", "shared"), ("a.example", "guest"), ("a.example", "owner")], &["shared", "owner"]),
    ] {
        let mut hosts = given.iter().map(|(host, of)| ((*host).to_owned(), ObjectKey::new(of, "tls"))).collect();
        owners.keep_own_certificates(&mut hosts);
        assert_eq!(hosts.iter().map(|(_, secret)| secret.namespace.as_str()).collect::<Vec<_>>(), expected);
    }
}
