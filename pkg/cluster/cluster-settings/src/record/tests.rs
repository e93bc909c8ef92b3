use super::*;
use crate::rules::SettingEffect;

fn book() -> RuleBook {
    let plain = SettingRules::of(SettingEffect::Loops);
    let spreading = SettingRules { spreads: true, ..plain };
    let of_bucket = SettingRules { is_of_bucket: true, ..spreading };
    let rules = [
        ("backups", spreading),
        ("disable", plain),
        ("names", SettingRules { adds_up: true, ..spreading }),
        ("range", SettingRules { is_range: true, ..spreading }),
        ("bucket", of_bucket),
        ("folder", of_bucket),
        ("key", of_bucket),
    ];
    RuleBook {
        rules: rules.map(|(key, rules)| (key.to_owned(), rules)).into(),
        defaults: parse("range=r0"),
        reaching_others: &[],
    }
}

fn parse(pairs: &str) -> SettingValues {
    let pairs = pairs.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, text)| (key.to_owned(), SettingValue::new(vec![text.to_owned()]))).collect()
}

/// Plays steps, and returns the values of each server. `old: a b` names servers of an earlier version, `a: KEY=VALUE`
/// starts one with that file, `lose: a` removes one with its files, and `set: KEY=VALUE` is the command.
fn play(story: &str) -> String {
    let book = book();
    let mut record = SettingsRecord::default();
    let mut files: BTreeMap<String, Option<SettingValues>> = BTreeMap::new();
    for step in story.split("; ") {
        let present = Vec::from_iter(files.keys().cloned());
        match step.split_once(':').unwrap() {
            ("old", names) => files.extend(names.split_whitespace().map(|name| (name.to_owned(), None))),
            ("lose", name) => drop(files.remove(name.trim())),
            ("unset", key) => {
                record.change(&SettingsChange { values: [(key.trim().to_owned(), None)].into() }, &present)
            }
            ("set", pairs) => {
                let values = parse(pairs).into_iter().map(|(key, value)| (key, Some(value))).collect();
                record.change(&SettingsChange { values }, &present);
            }
            (server, pairs) => {
                let now = parse(pairs);
                let before = files.insert(server.to_owned(), Some(now.clone())).flatten();
                let members = Vec::from_iter(files.keys().cloned());
                let declaration = ServerDeclaration { server, now: &now, before: before.as_ref(), members: &members };
                record = record.with(declaration, &book);
                assert!(record == record.with(declaration, &book), "{story}: {step} counts twice");
                let again = ServerDeclaration { before: Some(&now), ..declaration };
                assert!(record == record.with(again, &book), "{story}: a restart after {step} is a change");
            }
        }
    }

    let shown = |server: &String| {
        let values = record.values_of(server, &book);
        Vec::from_iter(values.iter().map(|(key, value)| format!("{key}={}", value.joined()))).join(" ")
    };
    Vec::from_iter(files.keys().map(shown)).join("|")
}

fn check(cases: &[(&str, &str)]) {
    for (story, expected) in cases {
        assert_eq!(play(story), *expected, "{story}");
    }
}

#[test]
fn the_latest_change_wins() {
    check(&[
        ("a: disable=1; b:", "disable=1|disable=1"),
        ("a: backups=1; b:; b: backups=2; a: backups=1", "backups=2|backups=2"),
        ("a: backups=1; set: backups=2; a: backups=1", "backups=2"),
        ("a: backups=1; set: backups=2; a: backups=3", "backups=3"),
        ("a: backups=1; set: backups=2; unset: backups", "backups=1"),
        ("a: backups=1; b:; lose: a; unset: backups", ""),
        ("a: backups=1; b:; b: backups=2; lose: b; a: backups=1", "backups=1"),
        ("a: backups=true; b:; b: backups=false", "backups=false|backups=false"),
    ]);
}

#[test]
fn a_removed_key_takes_back_only_its_own_change() {
    check(&[
        ("a: backups=1; b:; a:", "|"),
        ("a: backups=1; b: backups=1; a:", "backups=1|backups=1"),
        ("a: backups=1; b: backups=1; a:; b:", "|"),
        ("a: backups=1; set: backups=1; a:", "backups=1"),
        ("a:; set: backups=1; a: backups=2; a:", "backups=1"),
        ("a: backups=1; b: backups=1; lose: a; b:", ""),
        ("a: backups=1; b: backups=2; c:; lose: a; b:", "backups=1|backups=1"),
    ]);
}

#[test]
fn values_outlive_their_server() {
    check(&[
        ("a: disable=1; b:; lose: a; b:; c:", "disable=1|disable=1"),
        ("a: disable=1; lose: a; a:; a:", "disable=1"),
        ("a: disable=1; lose: a; b: disable=1; b:", ""),
        ("a: disable=1; lose: a; b: disable=2; c:", "disable=2|disable=2"),
    ]);
}

#[test]
fn a_join_or_an_upgrade_replaces_nothing() {
    check(&[
        ("old: a b; b:; a: backups=1 disable=1", "backups=1 disable=1|backups=1"),
        ("old: a b c; a: backups=false; b: backups=true", "backups=true|backups=true|backups=true"),
        ("old: a b c; a: backups=1; b: backups=2; c: backups=1", "backups=1|backups=2|backups=1"),
        ("old: a b; a: disable=1; b: disable=1; c:", "disable=1|disable=1|disable=1"),
        ("a: backups=1; b: backups=2; set: backups=3", "backups=3|backups=3"),
        ("a: backups=1; set: backups=2; b: backups=1", "backups=2|backups=2"),
    ]);
}

#[test]
fn buckets_do_not_mix() {
    check(&[
        ("a: bucket=1 folder=1; b: bucket=2 key=2", "bucket=1 folder=1|bucket=2 key=2"),
        ("a: bucket=1 folder=1; b: bucket=2 key=2; b: bucket=2 key=3", "bucket=2 key=3|bucket=2 key=3"),
        ("a: bucket=1 folder=1; b: bucket=2; b:", "bucket=1 folder=1|bucket=1 folder=1"),
        ("a: bucket=1 key=1; b: bucket=1", "bucket=1 key=1|bucket=1 key=1"),
        ("a: bucket=1 folder=1; lose: a; a: bucket=2; b:", "bucket=2|bucket=2"),
    ]);
}

#[test]
fn names_add_up_and_ranges_only_grow() {
    check(&[
        ("a: names=1; b: names=2; b: names=3", "names=1,3|names=1,3"),
        ("a: names=1; b:; set: names=2", "names=2,1|names=2"),
        ("a: range=r1; b:; a:", "range=r1|range=r1"),
        ("a: range=r1; b:; a: range=r2", "range=r2|range=r1"),
        ("a:; b:; a: range=r0,r6", "range=r0,r6|range=r0,r6"),
    ]);
}

#[test]
fn a_part_is_off_everywhere_only_when_each_server_says_so() {
    let members = ["a", "b"].map(str::to_owned);
    let mut record = SettingsRecord::default();
    record.note_local_items("b", &[], &["ingress"]);
    assert!(record == SettingsRecord::default());

    record.note_local_items("a", &["dns", "ingress"].map(str::to_owned), &[]);
    assert!(record.local_items_of_all(&members).is_empty());
    record.note_local_items("b", &[], &["ingress"]);
    assert_eq!(record.local_items_of_all(&members), ["ingress"]);
}

#[test]
fn the_stored_form_stays_readable() {
    let stored = r#"{"keys": {"backups": [{"source": {"server": "a"}, "value": {"texts": ["1"]}, "isPrivate": false}],
        "later": [{"source": "command", "value": null, "isPrivate": false}]}, "metadata": {"resourceVersion": "7"}}"#;
    let record = SettingsRecord::parse(stored.as_bytes()).unwrap();
    let now = parse("backups=1");
    assert!(record.values(&book()) == now);
    assert!(record == record.with(ServerDeclaration { server: "a", now: &now, before: None, members: &[] }, &book()));
}
