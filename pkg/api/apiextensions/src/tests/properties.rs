//! For any sequence of new, renamed and removed definitions, statuses settle and each name has one owner.

use std::collections::HashMap;

use apimachinery::meta::ObjectExt;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{World, definition, lines};

#[derive(Clone, Debug)]
enum Change {
    Define(Value),
    Rename(usize, &'static str, Value),
    Remove(usize),
}

fn name() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["a", "b", "c", "d", "e"])
}

fn change() -> impl Strategy<Value = Change> {
    let names = (name(), name(), prop::collection::vec(name(), 0..3), name());
    prop_oneof![
        names.prop_map(|(plural, singular, short, kind)| {
            Change::Define(json!({
                "plural": plural, "singular": singular, "shortNames": short,
                "kind": kind.to_uppercase(), "listKind": format!("{}List", kind.to_uppercase()),
            }))
        }),
        (0..5usize, name()).prop_map(|(i, name)| Change::Rename(i, "singular", name.into())),
        (0..5usize, prop::collection::vec(name(), 0..3)).prop_map(|(i, s)| Change::Rename(i, "shortNames", s.into())),
        (0..5usize).prop_map(Change::Remove),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn statuses_settle_and_no_name_has_two_owners(changes in prop::collection::vec(change(), 1..12)) {
        let mut world = World::default();
        for change in changes {
            let count = world.0.len().max(1);
            match change {
                Change::Define(names) => {
                    let new = definition("example.com", &names);
                    if world.0.iter().all(|d| d.name() != new.name()) {
                        world.0.push(new);
                    }
                }
                Change::Rename(i, field, to) => {
                    if let Some(it) = world.0.get_mut(i % count) {
                        it["spec"]["names"][field] = to;
                    }
                }
                Change::Remove(i) if !world.0.is_empty() => drop(world.0.remove(i % count)),
                Change::Remove(_) => {}
            }
            world.settle();
            let mut owners: HashMap<String, &str> = HashMap::new();
            for it in &world.0 {
                let names = &it["status"]["acceptedNames"];
                let resources = ["plural", "singular"].map(|f| names.str_at(f).to_owned());
                let short = names.array_at("shortNames").iter().filter_map(Value::as_str).map(str::to_owned);
                let kinds = ["kind", "listKind"].map(|f| names.str_at(f).to_owned());
                for name in resources.into_iter().chain(short).chain(kinds).filter(|name| !name.is_empty()) {
                    let owner = owners.entry(name.clone()).or_insert_with(|| it.name());
                    prop_assert_eq!(*owner, it.name(), "{} has two owners", name);
                }
                let mut accepted = names.clone();
                accepted["shortNames"] = names.get("shortNames").cloned().unwrap_or(json!([]));
                let agrees = accepted == it["spec"]["names"];
                prop_assert_eq!(agrees, lines(it)[0].starts_with("NamesAccepted True"), "{:#?}", it);
            }
        }
    }
}
