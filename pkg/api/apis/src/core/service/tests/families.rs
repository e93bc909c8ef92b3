//! Default address families of Services, and addresses that a client omits.

use ::families::Family;
use serde_json::{Value, json};

use crate::settle_families;
use crate::testing::{change, created, defaulted, row, texts, update_errors};
use crate::tree::JsonFields;

fn service() -> Value {
    json!({
        "metadata": { "name": "web", "namespace": "d" },
        "spec": { "ports": [{ "port": 80 }], "selector": { "a": "b" } }
    })
}

/// `service` with changes, and an address as assigned by the registry.
fn stored(changes: &str) -> Value {
    let mut service = service();
    change(&mut service, changes);
    if service["spec"].text("clusterIP").is_empty() {
        change(&mut service, "spec.clusterIP = 10.43.0.7 ; spec.clusterIPs = [\"10.43.0.7\"]");
    }
    defaulted(row("", "services"), service)
}

/// The policy and the families that a changed Service gets, or its errors.
fn settled(old: Option<&Value>, changes: &str, served: &[Family]) -> String {
    let row = row("", "services");
    let mut service = match old {
        None => {
            let mut service = service();
            change(&mut service, changes);
            created(row, service)
        }
        Some(old) => {
            let mut service = old.clone();
            change(&mut service, changes);
            (row.strategy.prepare_for_update)(&mut service, old);
            service
        }
    };
    let errors = settle_families(&mut service, old, served);
    if !errors.is_empty() {
        return texts(&errors).join("; ");
    }
    let refused = match old {
        None => (row.strategy.validate)(&service),
        Some(old) => (row.strategy.validate_update)(&service, old),
    };
    let spec = &service["spec"];
    let families = format!("{} {}", spec["ipFamilyPolicy"], spec["ipFamilies"]).replace('"', "");
    if refused.is_empty() { families } else { format!("{families}, but {}", texts(&refused).join("; ")) }
}

const V4: &[Family] = &[Family::V4];
const V6: &[Family] = &[Family::V6];
const DUAL: &[Family] = &[Family::V4, Family::V6];
const DUAL_V6: &[Family] = &[Family::V6, Family::V4];

const NO_DUAL: &str =
    "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": this cluster is not configured for dual-stack services";

#[test]
fn families_of_new_services() {
    let by_hand = "spec.clusterIP = None ; spec.selector = null";
    for (served, changes, want) in [
        (V4, "", "SingleStack [IPv4]"),
        (V6, "", "SingleStack [IPv6]"),
        (DUAL, "", "SingleStack [IPv4]"),
        (DUAL_V6, "", "SingleStack [IPv6]"),
        (V4, "spec.ipFamilyPolicy = PreferDualStack", "PreferDualStack [IPv4]"),
        (DUAL, "spec.ipFamilyPolicy = PreferDualStack", "PreferDualStack [IPv4,IPv6]"),
        (DUAL_V6, "spec.ipFamilyPolicy = PreferDualStack", "PreferDualStack [IPv6,IPv4]"),
        (DUAL, "spec.ipFamilyPolicy = RequireDualStack", "RequireDualStack [IPv4,IPv6]"),
        (DUAL, "spec.ipFamilies = [\"IPv6\"]", "SingleStack [IPv6]"),
        (DUAL, "spec.ipFamilyPolicy = RequireDualStack ; spec.ipFamilies = [\"IPv6\"]", "RequireDualStack [IPv6,IPv4]"),
        (
            DUAL,
            "spec.ipFamilyPolicy = PreferDualStack ; spec.ipFamilies = [\"IPv6\",\"IPv4\"]",
            "PreferDualStack [IPv6,IPv4]",
        ),
        // Addresses name their families.
        (DUAL, "spec.clusterIP = fd00::1", "SingleStack [IPv6]"),
        (DUAL, "spec.clusterIP = fd00::1 ; spec.ipFamilyPolicy = PreferDualStack", "PreferDualStack [IPv6,IPv4]"),
        // Headless.
        (V4, "spec.clusterIP = None", "SingleStack [IPv4]"),
        (DUAL, "spec.clusterIP = None", "SingleStack [IPv4]"),
        (DUAL, "spec.clusterIP = None ; spec.ipFamilyPolicy = PreferDualStack", "PreferDualStack [IPv4,IPv6]"),
        // Endpoints that somebody else creates.
        (V4, by_hand, "RequireDualStack [IPv4,IPv6]"),
        (V6, by_hand, "RequireDualStack [IPv6,IPv4]"),
        (DUAL, by_hand, "RequireDualStack [IPv4,IPv6]"),
        (V4, "spec.clusterIP = None ; spec.selector = {}", "RequireDualStack [IPv4,IPv6]"),
        (V4, &format!("{by_hand} ; spec.ipFamilies = [\"IPv4\"]"), "RequireDualStack [IPv4,IPv6]"),
        (V4, &format!("{by_hand} ; spec.ipFamilies = [\"IPv6\"]"), "RequireDualStack [IPv6,IPv4]"),
        (V4, &format!("{by_hand} ; spec.ipFamilyPolicy = PreferDualStack"), "PreferDualStack [IPv4,IPv6]"),
        (V4, &format!("{by_hand} ; spec.ipFamilyPolicy = SingleStack"), "SingleStack [IPv4]"),
        (DUAL, "spec.type = ExternalName ; spec.externalName = x.y", "null null"),
    ] {
        assert_eq!(settled(None, changes, served), want, "{served:?}: {changes}");
    }
}

#[test]
fn families_that_the_cluster_lacks() {
    const NO_V6: &str = "spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster";
    for (served, changes, want) in [
        (V4, "spec.ipFamilyPolicy = PreferDualStack ; spec.ipFamilies = [\"IPv6\",\"IPv4\"]", NO_V6),
        (V4, "spec.ipFamilies = [\"IPv6\"]", NO_V6),
        (V4, "spec.clusterIP = None ; spec.ipFamilies = [\"IPv6\"]", NO_V6),
        (V4, "spec.ipFamilyPolicy = RequireDualStack", NO_DUAL),
        (V6, "spec.ipFamilyPolicy = RequireDualStack", NO_DUAL),
        (
            V4,
            "spec.clusterIP = fd00::1",
            "spec.clusterIPs[0]: Invalid value: [\"fd00::1\"]: IPv6 is not configured on this cluster",
        ),
        (
            V6,
            "spec.clusterIP = 10.43.0.7",
            "spec.clusterIPs[0]: Invalid value: [\"10.43.0.7\"]: IPv4 is not configured on this cluster",
        ),
        (
            DUAL,
            "spec.ipFamilies = [\"IPv4\",\"IPv6\"]",
            "spec.ipFamilyPolicy: Invalid value: \"SingleStack\": must be 'RequireDualStack' or 'PreferDualStack' when \
             multiple IP families are specified",
        ),
        (
            DUAL,
            "spec.clusterIP = 10.43.0.7 ; spec.clusterIPs = [\"10.43.0.7\",\"fd00::1\"]",
            "spec.ipFamilyPolicy: Invalid value: \"SingleStack\": must be 'RequireDualStack' or 'PreferDualStack' when \
             multiple cluster IPs are specified",
        ),
    ] {
        assert_eq!(settled(None, changes, served), want, "{served:?}: {changes}");
    }
}

#[test]
fn a_secondary_family_comes_and_goes_by_the_policy() {
    let single = stored("spec.ipFamilyPolicy = SingleStack ; spec.ipFamilies = [\"IPv4\"]");
    let preferring = stored("spec.ipFamilyPolicy = PreferDualStack ; spec.ipFamilies = [\"IPv4\"]");
    let dual = stored(
        "spec.ipFamilyPolicy = PreferDualStack ; spec.ipFamilies = [\"IPv4\",\"IPv6\"] ; \
         spec.clusterIP = 10.43.0.7 ; spec.clusterIPs = [\"10.43.0.7\",\"fd00::7\"]",
    );
    let by_hand = stored(
        "spec.clusterIP = None ; spec.clusterIPs = [\"None\"] ; spec.selector = null ; \
         spec.ipFamilyPolicy = RequireDualStack ; spec.ipFamilies = [\"IPv4\",\"IPv6\"]",
    );
    const RELEASE: &str = "spec.ipFamilyPolicy: Invalid value: \"PreferDualStack\": must be 'SingleStack' to release";
    for (old, served, changes, want) in [
        (&single, DUAL, "spec.ipFamilyPolicy = PreferDualStack", "PreferDualStack [IPv4,IPv6]".to_owned()),
        (&single, DUAL, "spec.ipFamilyPolicy = RequireDualStack", "RequireDualStack [IPv4,IPv6]".to_owned()),
        (&single, V4, "spec.ipFamilyPolicy = RequireDualStack", NO_DUAL.to_owned()),
        // The cluster has got its second family since: nothing happens by itself.
        (&preferring, DUAL, "spec.ports[0].port = 81", "PreferDualStack [IPv4]".to_owned()),
        (&preferring, DUAL, "spec.ipFamilyPolicy = RequireDualStack", "RequireDualStack [IPv4,IPv6]".to_owned()),
        (&preferring, DUAL, "spec.ipFamilies = [\"IPv4\",\"IPv6\"]", "PreferDualStack [IPv4,IPv6]".to_owned()),
        // And the other way round.
        (&dual, V4, "spec.ports[0].port = 81", "PreferDualStack [IPv4,IPv6]".to_owned()),
        (&dual, DUAL, "spec.ipFamilyPolicy = SingleStack", "SingleStack [IPv4]".to_owned()),
        (&dual, V4, "spec.ipFamilyPolicy = SingleStack", "SingleStack [IPv4]".to_owned()),
        (&dual, DUAL, "spec.ipFamilies = [\"IPv4\"]", format!("{RELEASE} the secondary IP family")),
        (&dual, DUAL, "spec.clusterIPs = [\"10.43.0.7\"]", format!("{RELEASE} the secondary cluster IP")),
        // Manually created endpoints can use both families, those of pods cannot.
        (
            &by_hand,
            V4,
            "spec.selector = {\"a\":\"b\"}",
            format!("{NO_DUAL}; spec.ipFamilies[1]: Invalid value: \"IPv6\": not configured on this cluster"),
        ),
        (
            &by_hand,
            V4,
            "spec.ipFamilies = [\"IPv4\"]",
            format!("{RELEASE} the secondary IP family").replace("Prefer", "Require"),
        ),
        (&by_hand, V4, "spec.ipFamilyPolicy = SingleStack", "SingleStack [IPv4]".to_owned()),
    ] {
        assert_eq!(settled(Some(old), changes, served), want, "{served:?}: {changes}");
    }
}

/// As stored by earlier releases.
#[test]
fn services_that_were_accepted_wrongly_can_be_changed() {
    for wrong in [
        "spec.ipFamilyPolicy = PreferDualStack ; spec.ipFamilies = [\"IPv6\",\"IPv4\"]",
        "spec.ipFamilyPolicy = SingleStack ; spec.ipFamilies = [\"IPv6\",\"IPv4\"]",
        "spec.ipFamilyPolicy = SingleStack ; spec.ipFamilies = [\"IPv6\"]",
        "spec.ipFamilyPolicy = RequireDualStack ; spec.ipFamilies = [\"IPv4\"]",
    ] {
        let old = stored(wrong);
        for changes in [
            "metadata.labels = {\"x\":\"y\"}",
            "spec.ports[0].port = 81",
            "spec.type = NodePort ; spec.externalTrafficPolicy = Cluster",
            "spec.type = ExternalName ; spec.externalName = a.b",
            "spec.ipFamilies = null",
            "spec.ipFamilies = null ; spec.ipFamilyPolicy = null",
            "spec.ipFamilies = [\"IPv4\"] ; spec.ipFamilyPolicy = SingleStack",
            "spec.ipFamilyPolicy = SingleStack",
        ] {
            let got = settled(Some(&old), changes, V4);
            assert!(!got.contains("Invalid") && !got.contains("but"), "{wrong}, then {changes}: {got}");
        }
    }
}

#[test]
fn an_address_that_is_left_out_stays() {
    for address in ["10.43.0.7", "None"] {
        let old = created(row("", "services"), stored(&format!("spec.clusterIP = {address}")));
        for unset in [
            "spec.clusterIP = \"\"",
            "spec.clusterIP = null",
            "spec.clusterIP = null ; spec.clusterIPs = null",
            "spec.clusterIP = \"\" ; spec.clusterIPs = []",
            "spec.clusterIPs = null",
        ] {
            let mut new = old.clone();
            change(&mut new, unset);
            (row("", "services").strategy.prepare_for_update)(&mut new, &old);
            assert_eq!(new, old, "{unset}");
            assert_eq!(update_errors(row("", "services"), old.clone(), |new| change(new, unset)), [] as [&str; 0]);
        }
    }
}
