//! Valid files, and every way in which a file can be invalid.

use serde_json::{Value, json};

use super::{changed, read, set};
use crate::oidc::{AuthenticationConfiguration, ValidatedConfig};

fn check(rows: &[(&str, Value, &str)]) {
    for (path, value, want) in rows {
        let found = read(&changed(&[(path, value.clone())])).map(drop).unwrap_err_or_default();
        let want = want.replace("…", "jwt[0].");
        assert_eq!(found, want, "{path}: {value}");
    }
}

trait ErrorText {
    fn unwrap_err_or_default(self) -> String;
}

impl<E: std::fmt::Display> ErrorText for Result<(), E> {
    fn unwrap_err_or_default(self) -> String {
        self.err().map(|error| error.to_string()).unwrap_or_default()
    }
}

#[test]
fn issuers_are_checked() {
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let same = "[…issuer.url: Invalid value: \"ftp://u:p@a/?q=1#f\": URL scheme must be https, …issuer.url: Invalid value: \
                \"ftp://u:p@a/?q=1#f\": URL must not contain a username or password, …issuer.url: Invalid value: \
                \"ftp://u:p@a/?q=1#f\": URL must not contain a query, …issuer.url: Invalid value: \"ftp://u:p@a/?q=1#f\": URL \
                must not contain a fragment]";
    check(&[
        ("/issuer/url", json!("https://issuer/a"), ""),
        (
            "/issuer",
            json!({}),
            "[…issuer.url: Required value, …issuer.audiences: Required value: at least one …issuer.audiences is required]",
        ),
        ("/issuer/url", json!("http://a"), "…issuer.url: Invalid value: \"http://a\": URL scheme must be https"),
        ("/issuer/url", json!("issuer"), "…issuer.url: Invalid value: \"issuer\": URL scheme must be https"),
        ("/issuer/url", json!("ftp://u:p@a/?q=1#f"), same),
        ("/issuer/url", json!(":a"), "…issuer.url: Invalid value: \":a\": parse \":a\": missing protocol scheme"),
        (
            "/issuer/url",
            json!("https://a\tb"),
            "…issuer.url: Invalid value: \"https://a\\tb\": parse \"https://a\\tb\": net/url: invalid control character in URL",
        ),
        (
            "/issuer/url",
            json!("https://a:b/"),
            "…issuer.url: Invalid value: \"https://a:b/\": parse \"https://a:b/\": invalid port \":b\" after host",
        ),
        (
            "/issuer/url",
            json!("https://a/%zz"),
            "…issuer.url: Invalid value: \"https://a/%zz\": parse \"https://a/%zz\": invalid URL escape \"%zz\"",
        ),
        (
            "/issuer/url",
            json!("https://kubernetes.default.svc"),
            "…issuer.url: Invalid value: \"https://kubernetes.default.svc\": URL must not overlap with disallowed issuers: \
             [https://kubernetes.default.svc]",
        ),
        (
            "/issuer/discoveryURL",
            json!("https://issuer/a/"),
            "…issuer.discoveryURL: Invalid value: \"https://issuer/a/\": discoveryURL must be different from URL",
        ),
        (
            "/issuer/discoveryURL",
            json!("http://x/?a"),
            "[…issuer.discoveryURL: Invalid value: \"http://x/?a\": URL scheme must be https, …issuer.discoveryURL: Invalid \
             value: \"http://x/?a\": URL must not contain a query]",
        ),
        (
            "/issuer/audiences",
            json!(["", ""]),
            "[…issuer.audiences[0]: Required value, …issuer.audiences[1]: Required value, …issuer.audiences[1]: Duplicate \
             value: \"\", …issuer.audienceMatchPolicy: Invalid value: \"\": audienceMatchPolicy must be MatchAny for multiple \
             audiences]",
        ),
        (
            "/issuer/audienceMatchPolicy",
            json!("All"),
            "…issuer.audienceMatchPolicy: Invalid value: \"All\": audienceMatchPolicy must be empty or MatchAny for single \
             audience",
        ),
        (
            "/issuer/certificateAuthority",
            json!("x"),
            "…issuer.certificateAuthority: Invalid value: \"<omitted>\": data does not contain any valid RSA or ECDSA \
             certificates",
        ),
        (
            "/issuer/certificateAuthority",
            json!(broken),
            "…issuer.certificateAuthority: Invalid value: \"<omitted>\": x509: malformed certificate",
        ),
        (
            "/issuer/egressSelectorType",
            json!("x"),
            "…issuer.egressSelectorType: Invalid value: \"x\": egress selector must be either controlplane or cluster",
        ),
        // Upstream accepts this together with an egress selector configuration, which does not exist here.
        (
            "/issuer/egressSelectorType",
            json!("cluster"),
            "…issuer.egressSelectorType: Invalid value: \"cluster\": egress selection is not supported: remove it to connect \
             to the issuer directly",
        ),
    ]);
}

#[test]
fn rules_are_checked() {
    let shown = |line: &str, at: usize| format!("\n | {line}\n | {}^", ".".repeat(at));
    let overload = "found no matching overload for";
    check(&[
        (
            "/claimValidationRules",
            json!([{ "claim": "a", "expression": "true" }, {}]),
            "[…claimValidationRules[0]: Invalid value: \"a\": claim and expression can't both be set, \
             …claimValidationRules[1]: Required value: claim or expression is required]",
        ),
        (
            "/claimValidationRules",
            json!([{ "claim": "a", "message": "m" }, { "claim": "a" }]),
            "[…claimValidationRules[0].message: Invalid value: \"m\": may not be specified when claim is set, \
             …claimValidationRules[1].claim: Duplicate value: \"a\"]",
        ),
        (
            "/claimValidationRules",
            json!([{ "expression": "true", "requiredValue": "v" }, { "expression": "true" }]),
            "[…claimValidationRules[0].requiredValue: Invalid value: \"v\": may not be specified when expression is set, \
             …claimValidationRules[1].expression: Duplicate value: \"true\"]",
        ),
        (
            "/claimValidationRules",
            json!([{ "expression": "claims.a" }]),
            "…claimValidationRules[0].expression: Invalid value: \"claims.a\": must evaluate to bool",
        ),
        (
            "/claimValidationRules",
            json!([{ "expression": "claims.a =" }]),
            &format!(
                "…claimValidationRules[0].expression: Invalid value: \"claims.a =\": compilation failed: ERROR: <input>:1:10: \
                 Syntax error: token recognition error at: '='{}",
                shown("claims.a =", 9)
            ),
        ),
        (
            "/claimValidationRules",
            json!([{ "expression": "user == 1" }]),
            &format!(
                "…claimValidationRules[0].expression: Invalid value: \"user == 1\": compilation failed: ERROR: <input>:1:1: \
                 undeclared reference to 'user' (in container ''){}",
                shown("user == 1", 0)
            ),
        ),
        (
            "/claimValidationRules",
            json!([{ "expression": "claims + 1" }]),
            &format!(
                "…claimValidationRules[0].expression: Invalid value: \"claims + 1\": compilation failed: ERROR: <input>:1:8: \
                 {overload} '_+_' applied to '(map(string, any), int)'{}",
                shown("claims + 1", 7)
            ),
        ),
        (
            "/userValidationRules",
            json!([{}, { "expression": "true" }, { "expression": "true" }, { "expression": "user.username" }]),
            "[…userValidationRules[0].expression: Required value, …userValidationRules[2].expression: Duplicate value: \
             \"true\", …userValidationRules[3].expression: Invalid value: \"user.username\": must evaluate to bool]",
        ),
        (
            "/userValidationRules",
            json!([{ "expression": "user.name == 1" }]),
            &format!(
                "…userValidationRules[0].expression: Invalid value: \"user.name == 1\": compilation failed: ERROR: \
                 <input>:1:5: undefined field 'name'{}",
                shown("user.name == 1", 4)
            ),
        ),
        (
            "/userValidationRules",
            json!([{ "expression": "user.extra == 1 && user == 1" }]),
            &format!(
                "…userValidationRules[0].expression: Invalid value: \"user.extra == 1 && user == 1\": compilation failed: \
                 ERROR: <input>:1:12: {overload} '_==_' applied to '(map(string, list(string)), int)'{}\nERROR: \
                 <input>:1:25: {overload} '_==_' applied to '(kubernetes.UserInfo, int)'{}",
                shown("user.extra == 1 && user == 1", 11),
                shown("user.extra == 1 && user == 1", 24)
            ),
        ),
    ]);
}

#[test]
fn mappings_are_checked() {
    let both = "Invalid value: \"\": claim and expression can't both be set";
    let prefix =
        "Required value: prefix is required when claim is set. It can be set to an empty string to disable prefixing";
    let path = "must be a domain-prefixed path (such as \"acme.io/foo\")";
    let reserved = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
    let claim = json!({ "claim": "a", "expression": "claims.a" });
    let username = "/claimMappings/username";
    check(&[
        (username, json!({}), "…claimMappings.username: Required value: claim or expression is required"),
        (username, claim.clone(), &format!("…claimMappings.username: {both}")),
        (username, json!({ "claim": "a" }), &format!("…claimMappings.username.prefix: {prefix}")),
        (
            username,
            json!({ "expression": "claims.sub", "prefix": "x" }),
            "…claimMappings.username.prefix: Invalid value: \"x\": may not be specified when expression is set",
        ),
        (username, json!({ "expression": "true" }), ""),
        ("/claimMappings/groups", claim.clone(), &format!("…claimMappings.groups: {both}")),
        ("/claimMappings/groups", json!({ "claim": "a" }), &format!("…claimMappings.groups.prefix: {prefix}")),
        ("/claimMappings/uid", claim, &format!("…claimMappings.uid: {both}")),
        (
            "/claimMappings/extra",
            json!([
                { "key": "", "valueExpression": "'a'" }, { "key": "foo", "valueExpression": "'a'" },
                { "key": "a.b/C", "valueExpression": "'a'" }, { "key": "k8s.io/a", "valueExpression": "'a'" },
                { "key": "a.kubernetes.io/a", "valueExpression": "'a'" }, { "key": "ak8s.io/a", "valueExpression": "'a'" },
                { "key": "a.b/c" }, { "key": "a.b/c", "valueExpression": "'a'" },
                { "key": "a.b/", "valueExpression": "'a'" }, { "key": "a.b/c d", "valueExpression": "'a'" },
            ]),
            &format!(
                "[…claimMappings.extra[0].key: Required value, …claimMappings.extra[1].key: Invalid value: \"foo\": {path}, \
                 …claimMappings.extra[2].key: Invalid value: \"a.b/C\": must be lowercase, …claimMappings.extra[3].key: \
                 Invalid value: \"k8s.io/a\": {reserved}, …claimMappings.extra[4].key: Invalid value: \"a.kubernetes.io/a\": \
                 {reserved}, …claimMappings.extra[6].valueExpression: Required value, …claimMappings.extra[7].key: Duplicate \
                 value: \"a.b/c\", …claimMappings.extra[8].key: Invalid value: \"a.b/\": {path}, …claimMappings.extra[9].key: \
                 Invalid value: \"c d\": Invalid path (regex used for validation is '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')]"
            ),
        ),
    ]);
}

#[test]
fn an_email_claim_must_be_verified_to_be_a_username() {
    let verified = "claims.?email_verified.orValue(true) == true";
    for (name, rule, extra, is_good) in [
        ("claims.email", "true", "'a'", false),
        ("claims.?email.orValue('x')", "true", "'a'", false),
        ("has(claims.email) ? 'a' : 'b'", "true", "'a'", false),
        ("[claims.email].exists(x, x == '1') ? 'a' : 'b'", "true", "'a'", false),
        ("claims.a + claims.b + claims.email", "true", "'a'", false),
        ("claims['email']", "true", "'a'", true),
        ("claims.foo.email", "true", "'a'", true),
        ("claims.email", verified, "'a'", true),
        ("claims.email", "claims['email_verified'] == true", "'a'", false),
        ("claims.email", "true", "string(claims.email_verified)", true),
        ("claims.email_verified ? claims.email : claims.sub", "true", "'a'", true),
    ] {
        let found = read(&changed(&[
            ("/claimMappings/username", json!({ "expression": name })),
            // Expressions for groups do not count.
            ("/claimMappings/groups", json!({ "expression": "claims.email_verified ? 'a' : 'b'" })),
            ("/claimMappings/extra", json!([{ "key": "a.b/c", "valueExpression": extra }])),
            ("/claimValidationRules", json!([{ "expression": rule }])),
        ]));
        let want = format!(
            "jwt[0].claimMappings.username.expression: Invalid value: {name:?}: claims.email_verified must be used in \
             claimMappings.username.expression or claimMappings.extra[*].valueExpression or \
             claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression"
        );
        assert_eq!(found.err(), (!is_good).then_some(want), "{name}, {rule}, {extra}");
    }
}

#[test]
fn issuers_must_be_distinct() {
    let mut tree = changed(&[("/issuer/discoveryURL", json!("https://d"))]);
    let mut second = tree["jwt"][0].clone();
    tree["jwt"] = json!([second.clone(), second.clone()]);
    let twice = "jwt[1].issuer.discoveryURL: Duplicate value: \"https://d\"";
    let want = format!("[jwt[1].issuer.url: Duplicate value: \"https://issuer/a\", {twice}]");
    assert_eq!(read(&tree).err(), Some(want));
    set(&mut second, "/issuer/url", json!("https://issuer/b"));
    tree["jwt"][1] = second.clone();
    assert_eq!(read(&tree).err().as_deref(), Some(twice));
    tree["jwt"] = vec![second; 65].into();
    assert_eq!(read(&tree).err().as_deref(), Some("jwt: Too many: 65: must have at most 64 items"));
}

#[test]
fn a_reload_cannot_change_anonymous_access() {
    let with = |anonymous: Value| {
        let mut tree = changed(&[]);
        tree["anonymous"] = anonymous;
        AuthenticationConfiguration::read(tree.to_string().as_bytes()).unwrap()
    };
    let conditions = json!([{ "path": "/a" }]);
    let wrong = ValidatedConfig::new(with(json!({ "conditions": conditions })), &[]);
    let want = "anonymous.conditions: Invalid value: [{\"Path\":\"/a\"}]: enabled should be set to true when conditions are \
                defined";
    assert_eq!(wrong.map(drop).unwrap_err_or_default(), want);
    let first = ValidatedConfig::new(with(json!({ "enabled": true, "conditions": conditions })), &[]).unwrap();
    assert_eq!(first.anonymous().unwrap().conditions[0].path, "/a");
    let again =
        |anonymous: Value| first.successor(with(anonymous), &[]).map(drop).map_err(|error| error.to_string()).err();
    assert_eq!(again(json!({ "enabled": true, "conditions": conditions })), None);
    let changed = "anonymous: Forbidden: changed from initial configuration file";
    assert_eq!(again(json!({ "enabled": true })).as_deref(), Some(changed));
    assert_eq!(again(Value::Null).as_deref(), Some(changed));
}

#[test]
fn other_files_are_refused() {
    let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n";
    let with = |more: &str| format!("{head}{more}");
    let no_kind = "no kind \"AuthenticationConfiguration\" is registered for version";
    for (text, want) in [
        (with("jwt: []\n"), ""),
        (with("jwt: null\nanonymous: null\n"), ""),
        (with("jwt: []\n").replace("/v1", "/v1beta1"), ""),
        (with("jwt: []\n").replace("/v1", "/v1alpha1"), ""),
        (with("").replace("/v1", "/v2"), &*format!("{no_kind} \"apiserver.config.k8s.io/v2\"")),
        (with("").replace("apiserver.config.k8s.io/", ""), &*format!("{no_kind} \"v1\"")),
        (
            with("").replace("AuthenticationC", "C"),
            "no kind \"Configuration\" is registered for version \"apiserver.config.k8s.io/v1\"",
        ),
        (String::new(), "empty config data"),
        ("a: 1".to_owned(), "Object 'Kind' is missing in '{\"a\":1}'"),
        ("kind: A".to_owned(), "Object 'apiVersion' is missing in '{\"kind\":\"A\"}'"),
        ("a: b: c".to_owned(), "yaml: mapping values are not allowed in this context"),
        (with("JWT: []\n"), "JWT: unknown field `JWT`, expected `jwt` or `anonymous`"),
        (with("jwt: []\njwt: []\n"), "jwt: duplicate field"),
        (
            with("jwt: [{claimMappings: {uid: {prefix: a}}}]"),
            "jwt[0].claimMappings.uid.prefix: unknown field `prefix`, expected `claim` or `expression`",
        ),
        (with("jwt: [{issuer: {url: 1}}]"), "jwt[0].issuer.url: invalid type: integer `1`, expected a string"),
        (
            with("jwt: [{issuer: {audiences: a}}]"),
            "jwt[0].issuer.audiences: invalid type: string \"a\", expected a sequence",
        ),
    ] {
        let found = AuthenticationConfiguration::read(text.as_bytes()).map(drop).unwrap_err_or_default();
        assert_eq!(found, want, "{text}");
    }
}
