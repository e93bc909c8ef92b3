//! Tables of certificates, and what the status says about them.

use component_helpers::meta::DetailedMeta;

use super::*;

const DAY: i64 = 24 * 60 * 60;

/// The faults of the hosts `a.example` and `b.example`, which both get a certificate for `name`.
fn faults(name: &str, lifetime: i64, left: i64, maker: CertificateMaker) -> Vec<CertificateFault> {
    faults_with_refusal(name, lifetime, left, maker, None)
}

fn faults_with_refusal(
    name: &str,
    lifetime: i64,
    left: i64,
    maker: CertificateMaker,
    refusal: Option<&str>,
) -> Vec<CertificateFault> {
    let facts = CertificateFacts {
        is_ca: false,
        not_before: left - lifetime,
        not_after: left,
        dns_names: vec![name.to_owned()],
        uris: Vec::new(),
        common_name: String::new(),
        public_key: Vec::new(),
    };
    let (metadata, secret) = (DetailedMeta::default(), ObjectKey::new("n", "tls"));
    let hosts = ["a.example", "b.example"].map(|host| TlsHost {
        user: CertificateUser::ingress(&metadata),
        site: ListenerAddress::shared(443),
        host: host.to_owned(),
        has_tls: true,
        unusable: None,
    });

    let served = ServedCertificate { secret: &secret, facts: &facts, maker };
    let mut faults = CertificateFaults::new(0, true);
    for host in &hosts {
        faults.check(host, Some(&served));
    }
    faults.describe(&refusal.map(|text| (secret.clone(), text.to_owned())).into_iter().collect())
}

#[test]
fn the_warning_comes_after_the_usual_time_of_a_renewal() {
    for (lifetime, left, expected) in [
        (90 * DAY, 29 * DAY, ""),
        (90 * DAY, 15 * DAY, "ends at"),
        (6 * DAY, 2 * DAY, ""),
        (6 * DAY, DAY, "ends at"),
        (3600, 1000, ""),
        (3650 * DAY, 31 * DAY, ""),
        (3650 * DAY, 30 * DAY, "ends at"),
        (90 * DAY, 0, "has expired"),
        (90 * DAY, 91 * DAY, "is not valid before"),
    ] {
        let found = faults("*.example", lifetime, left, CertificateMaker::Other);
        assert_eq!(found.len(), usize::from(!expected.is_empty()), "{lifetime} {left}: {found:?}");
        for fault in found {
            assert!(fault.message.contains(expected) && fault.message.contains("a.example, b.example"), "{fault:?}");
            assert_eq!(fault.is_early_warning, expected == "ends at");
        }
    }
}

#[test]
fn only_the_host_that_the_certificate_lacks_is_named() {
    let [fault] = &faults("a.example", 90 * DAY, 80 * DAY, CertificateMaker::Other)[..] else { panic!("not one") };
    assert!(fault.message.contains("clients of b.example get a certificate for other names"), "{fault:?}");
}

#[test]
fn the_remedy_fits_the_maker() {
    for (maker, expected) in [
        (CertificateMaker::Coracle, "acme-email"),
        (CertificateMaker::CertManager("web".to_owned()), "describe certificates,challenges -n n"),
        (CertificateMaker::Other, "create secret tls -n n tls"),
    ] {
        let found = faults("*.example", 90 * DAY, 0, maker);
        assert!(found[0].remedy.contains(expected), "{found:?}");
    }
}

#[test]
fn a_refusal_is_the_remedy_only_for_what_coracle_has_fetched() {
    let remedy = |maker| faults_with_refusal("*.example", 90 * DAY, DAY, maker, Some("It is off.")).remove(0).remedy;
    assert_eq!(remedy(CertificateMaker::Coracle), "It is off.");
    assert!(remedy(CertificateMaker::Other).starts_with("Get a new certificate"));
}
