use super::*;
use crate::messages::ServerSettingsReport;
use crate::record::SettingsRecord;
use crate::rules::{RuleBook, SettingEffect, SettingRules};
use crate::saved::SavedSettings;
use crate::value::{SettingValue, SettingValues};

fn book(local_items: &'static [&'static str]) -> RuleBook {
    let restarting = SettingRules::of(SettingEffect::Restart);
    let rules = [
        ("disable", SettingRules { local_items, ..restarting }),
        ("audit", restarting),
        ("backend", restarting),
        ("secret", SettingRules { is_secret: true, ..restarting }),
    ];
    let rules = rules.map(|(key, rules)| (key.to_owned(), rules)).into();
    RuleBook { rules, reaching_others: &["backend"], ..RuleBook::default() }
}

fn parse(pairs: &str) -> SettingValues {
    let pairs = pairs.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, text)| (key.to_owned(), SettingValue::new(text.split(',').map(Into::into).collect()))).collect()
}

/// Starts a single server, whose values pass.
fn start(file: &str, saved: Option<&SavedSettings>, book: &RuleBook) -> SavedSettings {
    let record = saved.map(|saved| saved.record.clone()).unwrap_or_default();
    let own = OwnSettings::new("a", &parse(file), saved, book);
    let facts = ClusterFacts { record, members: vec!["a".to_owned()], encrypts: true };
    let goal = own.goals(book).remove(0);
    goal.to_saved(&Proposal::of_files(&facts, &own, &goal, book).unwrap().record, 1, book)
}

#[test]
fn a_file_disables_a_part_only_on_its_machine() {
    let book = book(&["dns", "ingress"]);
    for (file, of_cluster) in [("disable=ingress,runtimes", "disable=runtimes"), ("disable=ingress", "")] {
        assert!(start(file, None, &book).record.values(&book) == parse(of_cluster), "{file}");
    }
}

#[test]
fn a_protection_does_not_wait_for_a_value_that_reaches_other_machines() {
    let book = book(&[]);
    let saved = start("", None, &book);
    let files = parse("audit=1 backend=1");
    let own = OwnSettings::new("a", &files, Some(&saved), &book);
    assert!(own.start(&saved.record, &book).cautious == Some(parse("audit=1")));
    assert!(Vec::from_iter(own.goals(&book).into_iter().map(|goal| goal.accepted)) == [files, parse("audit=1")]);
}

#[test]
fn a_store_without_encryption_keeps_the_keys_of_later_versions() {
    let mut record = SettingsRecord::default();
    record.inherit(&parse("audit=1 later=1 secret=1"));
    let facts = ClusterFacts { record: record.clone(), members: Vec::new(), encrypts: false };
    assert_eq!(Vec::from_iter(facts.storable(record, &book(&[])).keys()), ["audit", "later"]);
}

#[test]
fn a_server_restarts_only_while_all_others_are_ready() {
    let waiting = |name: &str| ServerSettingsReport {
        name: name.to_owned(),
        ready_seconds: Some(30),
        pending: vec!["key".to_owned()],
        ..Default::default()
    };
    let cases = [
        (waiting("a"), false, Some("a")),
        (ServerSettingsReport { pending: Vec::new(), ..waiting("a") }, false, Some("b")),
        (ServerSettingsReport { pending: Vec::new(), revision: 1, ..waiting("a") }, false, None),
        (ServerSettingsReport { ready_seconds: Some(1), ..waiting("a") }, false, None),
        (ServerSettingsReport { ready_seconds: Some(1), ..waiting("a") }, true, Some("a")),
        (ServerSettingsReport::default(), true, None),
    ];
    for (first, is_awaited, expected) in cases {
        let servers = [first, waiting("b")];
        assert_eq!(next_to_restart(&servers, is_awaited), expected, "{servers:?}");
    }
}
