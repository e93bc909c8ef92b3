//! Users that result from claims.

use apimachinery::UserInfo;
use serde_json::{Value, json};

use super::{changed, read};
use crate::oidc::mapping::ClaimMapper;

fn mapping(changes: &[(&str, Value)]) -> ClaimMapper {
    read(&changed(changes)).unwrap().mappings.remove(0)
}

/// `name/uid [groups] {extra}`, or the error after `oidc: `.
fn told(user: Result<UserInfo, String>) -> String {
    match user {
        Ok(UserInfo { name, uid, groups, extra }) => format!("{name}/{uid} [{}] {extra:?}", groups.join(" ")),
        Err(why) => why.strip_prefix("oidc: ").map_or_else(|| format!("! {why}"), str::to_owned),
    }
}

fn check(mapping: &ClaimMapper, rows: &[(Value, &str)]) {
    for (claims, want) in rows {
        let found = told(mapping.user(claims.as_object().unwrap()).map_err(|why| why.to_string()));
        assert_eq!(found, *want, "{claims}");
    }
}

#[test]
fn claims_are_mapped() {
    let mapping = mapping(&[
        ("/claimMappings/username", json!({ "claim": "sub", "prefix": "x:" })),
        ("/claimMappings/groups", json!({ "claim": "groups", "prefix": "g:" })),
        ("/claimMappings/uid", json!({ "claim": "uid" })),
    ]);
    let with = |name: &str, value: Value| {
        let mut claims = json!({ "sub": "jane", "uid": "u" });
        claims[name] = value;
        claims
    };
    let groups = |what: &str| {
        format!("parse groups claim \"groups\": json: cannot unmarshal {what} into Go value of type string")
    };
    check(
        &mapping,
        &[
            (with("a", json!(1)), "x:jane/u [system:authenticated] {}"),
            (
                with("jti", json!("1")),
                "x:jane/u [system:authenticated] {\"authentication.kubernetes.io/credential-id\": [\"JTI=1\"]}",
            ),
            (with("jti", json!("")), "x:jane/u [system:authenticated] {}"),
            (with("jti", json!(1)), "x:jane/u [system:authenticated] {}"),
            (with("groups", json!(["a", "b"])), "x:jane/u [g:a g:b system:authenticated] {}"),
            (with("groups", json!("a")), "x:jane/u [g:a system:authenticated] {}"),
            (with("groups", json!([])), "x:jane/u [system:authenticated] {}"),
            (with("groups", json!(null)), "x:jane/u [system:authenticated] {}"),
            (with("groups", json!(["a", ""])), "x:jane/u [g:a g: system:authenticated] {}"),
            (with("groups", json!(1)), &groups("number")),
            (with("groups", json!(["a", 1])), &groups("array")),
            (with("groups", json!({ "a": 1 })), &groups("object")),
            (with("sub", json!(null)), "x:/u [system:authenticated] {}"),
            (
                with("uid", json!(5)),
                "parse uid claim \"uid\": json: cannot unmarshal number into Go value of type string",
            ),
            (json!({ "sub": "jane" }), "parse uid claim \"uid\": claim not present"),
            (json!({ "uid": "u" }), "parse username claims \"sub\": claim not present"),
        ],
    );
}

#[test]
fn distributed_groups_are_refused() {
    let groups = [("/claimMappings/groups", json!({ "claim": "groups", "prefix": "" }))];
    let at =
        |names: Value, source: Value| json!({ "sub": "j", "_claim_names": names, "_claim_sources": { "s": source } });
    let endpoint = json!({ "endpoint": "https://issuer/groups" });
    let good = "j/ [system:authenticated] {}";
    check(
        &mapping(&groups),
        &[
            // Upstream fetches these.
            (
                at(json!({ "groups": "s" }), endpoint.clone()),
                "could not expand distributed claims: \"groups\" is not in the token but at \"https://issuer/groups\", and is not \
             fetched from there",
            ),
            (at(json!({ "groups": "s" }), json!({ "JWT": "a.b.c" })), good),
            (at(json!({ "other": "s" }), endpoint.clone()), good),
            (at(json!({ "groups": "t" }), endpoint.clone()), "verify token: oidc: source does not exist"),
        ],
    );
    check(&mapping(&[]), &[(at(json!({ "groups": "s" }), endpoint), good)]);
}

#[test]
fn unverified_emails_are_refused() {
    let mapping = mapping(&[("/claimMappings/username", json!({ "claim": "email", "prefix": "" }))]);
    let with = |verified: Value| json!({ "email": "a@b", "email_verified": verified });
    check(
        &mapping,
        &[
            (json!({ "email": "a@b" }), "a@b/ [system:authenticated] {}"),
            (with(json!(true)), "a@b/ [system:authenticated] {}"),
            (with(json!(false)), "email not verified"),
            (with(json!(null)), "email not verified"),
            (
                with(json!("true")),
                "parse 'email_verified' claim: json: cannot unmarshal string into Go value of type bool",
            ),
        ],
    );
}

#[test]
fn expressions_map_claims() {
    let mapping = mapping(&[
        ("/claimMappings/username", json!({ "expression": "claims.name" })),
        ("/claimMappings/groups", json!({ "expression": "claims.roles" })),
        ("/claimMappings/uid", json!({ "expression": "claims.id" })),
        (
            "/claimMappings/extra",
            json!([
                { "key": "example.org/a", "valueExpression": "claims.extra" },
                { "key": "example.org/b", "valueExpression": "'b'" },
            ]),
        ),
    ]);
    let with = |name: &str, value: Value| {
        let mut claims = json!({ "name": "n", "roles": "a", "id": "i", "extra": "" });
        match value {
            Value::String(text) if text == "-" => drop(claims.as_object_mut().unwrap().remove(name)),
            value => claims[name] = value,
        }
        claims
    };
    let missing = |name: &str| format!("expression 'claims.{name}' resulted in error: no such key: {name}");
    let none = "n/i [system:authenticated] {\"example.org/b\": [\"b\"]}";
    let no_texts = "expression must return a string or a list of strings";
    let name = "error evaluating username claim expression: ";
    let group = "error evaluating group claim expression: ";
    let uid = "error evaluating uid claim expression: ";
    check(
        &mapping,
        &[
            (with("roles", json!(["a", "", "b"])), "n/i [a b system:authenticated] {\"example.org/b\": [\"b\"]}"),
            (
                with("extra", json!(["1", "2"])),
                "n/i [a system:authenticated] {\"example.org/a\": [\"1\", \"2\"], \"example.org/b\": [\"b\"]}",
            ),
            (with("roles", json!(null)), none),
            (with("roles", json!("")), none),
            (with("roles", json!(1)), &format!("{group}{no_texts}")),
            (with("roles", json!(["a", 1])), &format!("{group}{no_texts}")),
            (with("roles", json!("-")), &format!("{group}{}", missing("roles"))),
            (with("extra", json!(3)), &format!("error evaluating extra claim expression: claims.extra: {no_texts}")),
            (with("extra", json!("-")), &format!("! {}", missing("extra"))),
            (with("name", json!(1)), &format!("{name}username claim expression must return a string")),
            (with("name", json!("")), "empty username via CEL expression is not allowed"),
            (with("name", json!("-")), &format!("{name}{}", missing("name"))),
            (with("id", json!(1)), &format!("{uid}uid claim expression must return a string")),
            (with("id", json!("-")), &format!("{uid}{}", missing("id"))),
        ],
    );
}

#[test]
fn nested_claims_are_supported() {
    let name = "claims.realm.string + claims.list[0].a + string(claims.n)";
    let mapping = mapping(&[("/claimMappings/username", json!({ "expression": name }))]);
    let claims = json!({ "realm": { "string": "s" }, "list": [{ "a": "t" }], "n": 3 });
    check(&mapping, &[(claims, "st3/ [system:authenticated] {}")]);
}

#[test]
fn validation_rules_are_applied() {
    let mapping = mapping(&[
        ("/claimMappings/groups", json!({ "claim": "groups", "prefix": "" })),
        (
            "/claimValidationRules",
            json!([
                { "claim": "hd", "requiredValue": "example.com" },
                { "expression": "claims.exp - claims.iat <= 86400", "message": "too long" },
                { "expression": "claims.ok == true" },
            ]),
        ),
        (
            "/userValidationRules",
            json!([
                { "expression": "!user.username.startsWith('system:')", "message": "reserved" },
                { "expression": "user.groups.all(group, !group.startsWith('system:'))" },
                { "expression": "user.uid == '' && user.extra.size() == 0" },
            ]),
        ),
    ]);
    let with = |name: &str, value: Value| {
        let mut claims = json!({ "sub": "j", "hd": "example.com", "iat": 1, "exp": 86401, "ok": true });
        claims[name] = value;
        claims
    };
    let claim = "error evaluating claim validation expression: ";
    let user = "error evaluating user info validation rule: ";
    let missing = json!({ "sub": "j", "hd": "example.com", "iat": 1, "exp": 2 });
    check(
        &mapping,
        &[
            (with("groups", json!("a")), "j/ [a system:authenticated] {}"),
            (with("hd", json!("x")), "required claim hd value does not match. Got = x, want = example.com"),
            (with("hd", json!(1)), "parse claim hd: json: cannot unmarshal number into Go value of type string"),
            (json!({ "sub": "j" }), "required claim hd not present in ID token"),
            (
                with("exp", json!(100_000)),
                &format!("{claim}validation expression 'claims.exp - claims.iat <= 86400' failed: too long"),
            ),
            (with("ok", json!(false)), &format!("{claim}validation expression 'claims.ok == true' failed: ")),
            (missing, &format!("{claim}expression 'claims.ok == true' resulted in error: no such key: ok")),
            (
                with("sub", json!("system:admin")),
                &format!("{user}validation expression '!user.username.startsWith('system:')' failed: reserved"),
            ),
            (
                with("groups", json!(["system:masters"])),
                &format!("{user}validation expression 'user.groups.all(group, !group.startsWith('system:'))' failed: "),
            ),
        ],
    );
}

#[test]
fn system_users_and_groups_can_be_mapped() {
    let mapping = mapping(&[("/claimMappings/groups", json!({ "claim": "groups", "prefix": "" }))]);
    check(
        &mapping,
        &[
            (json!({ "sub": "system:anonymous" }), "system:anonymous/ [] {}"),
            (
                json!({ "sub": "system:admin", "groups": "system:masters" }),
                "system:admin/ [system:masters system:authenticated] {}",
            ),
            (json!({ "sub": "j", "groups": ["system:authenticated", "a"] }), "j/ [system:authenticated a] {}"),
            (json!({ "sub": "j", "groups": "system:unauthenticated" }), "j/ [system:unauthenticated] {}"),
        ],
    );
}
