//! Conflicting names. Expected results are those of kube-apiserver 1.34.3 for the same definitions in the same order.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use super::{World, definition, lines};

const ACCEPTED: &str = "NamesAccepted True NoConflicts no conflicts found";
const ESTABLISHED: &str = "Established True InitialNamesAccepted the initial names have been accepted";
const NOT_ACCEPTED: &str = "Established False NotAccepted not all names are accepted";

/// The wanted names, the accepted names, and the conflict: reason and message.
type Row = (Value, Value, Option<(&'static str, &'static str)>);

fn rows() -> Vec<Row> {
    vec![
        (
            json!({ "plural": "firsts", "singular": "first", "shortNames": ["fi", "fs"], "categories": ["all"] }),
            json!({ "plural": "firsts", "singular": "first", "shortNames": ["fi", "fs"], "kind": "Firsts", "listKind": "FirstsList", "categories": ["all"] }),
            None,
        ),
        (
            json!({ "plural": "seconds", "singular": "first" }),
            json!({ "plural": "seconds", "kind": "Seconds", "listKind": "SecondsList" }),
            Some(("SingularConflict", r#""first" is already in use"#)),
        ),
        (
            json!({ "plural": "fi", "singular": "filter" }),
            json!({ "plural": "", "singular": "filter", "kind": "Fi", "listKind": "FiList" }),
            Some(("PluralConflict", r#""fi" is already in use"#)),
        ),
        (
            json!({ "plural": "thirds", "shortNames": ["fs", "fi", "ok", "fi"] }),
            json!({ "plural": "thirds", "singular": "thirds", "kind": "Thirds", "listKind": "ThirdsList" }),
            Some(("ShortNamesConflict", r#"["fs" is already in use, "fi" is already in use]"#)),
        ),
        (
            json!({ "plural": "fourths", "shortNames": ["firsts"] }),
            json!({ "plural": "fourths", "singular": "fourths", "kind": "Fourths", "listKind": "FourthsList" }),
            Some(("ShortNamesConflict", r#""firsts" is already in use"#)),
        ),
        (
            json!({ "plural": "fifths", "kind": "Firsts" }),
            json!({ "plural": "fifths", "kind": "" }),
            Some(("ListKindConflict", r#""FirstsList" is already in use"#)),
        ),
        (
            json!({ "plural": "sixths", "listKind": "FirstsList" }),
            json!({ "plural": "sixths", "singular": "sixths", "kind": "Sixths" }),
            Some(("ListKindConflict", r#""FirstsList" is already in use"#)),
        ),
        (
            json!({ "plural": "sevenths", "kind": "FirstsList" }),
            json!({ "plural": "sevenths", "singular": "firstslist", "kind": "", "listKind": "FirstsListList" }),
            Some(("KindConflict", r#""FirstsList" is already in use"#)),
        ),
        (
            json!({ "plural": "fs", "singular": "fi", "shortNames": ["first"], "kind": "Firsts", "categories": ["c"] }),
            json!({ "plural": "", "kind": "", "categories": ["c"] }),
            Some(("ListKindConflict", r#""FirstsList" is already in use"#)),
        ),
        (
            json!({ "plural": "eights", "singular": "eight", "shortNames": ["eight"] }),
            json!({ "plural": "eights", "singular": "eight", "shortNames": ["eight"], "kind": "Eights", "listKind": "EightsList" }),
            None,
        ),
    ]
}

#[test]
fn a_name_belongs_to_its_first_definition() {
    let mut world = World::default();
    for (wanted, accepted, conflict) in rows() {
        world.0.push(definition("example.com", &wanted));
        world.settle();
        let plural = wanted.str_at("plural");
        let got = world.get(plural);
        assert_eq!(got["status"]["acceptedNames"], accepted, "{plural}");
        let expected = match conflict {
            None => vec![ACCEPTED.to_owned(), ESTABLISHED.to_owned()],
            Some((reason, message)) => {
                vec![format!("NamesAccepted False {reason} {message}"), NOT_ACCEPTED.to_owned()]
            }
        };
        assert_eq!(lines(got), expected, "{plural}");
    }
}

#[test]
fn names_are_released_with_their_definition() {
    let mut world = World::default();
    world.0.push(definition("example.com", &json!({ "plural": "firsts", "singular": "first" })));
    world.0.push(definition("example.com", &json!({ "plural": "seconds", "singular": "first" })));
    world.settle();
    assert_eq!(lines(world.get("seconds"))[1], NOT_ACCEPTED);
    world.0.remove(0);
    world.settle();
    assert_eq!(lines(world.get("seconds")), [ACCEPTED, ESTABLISHED]);
    assert_eq!(world.get("seconds").str_at("status/acceptedNames/singular"), "first");
}

#[test]
fn an_established_definition_stays_so_after_a_conflict() {
    let mut world = World::default();
    world.0.push(definition("example.com", &json!({ "plural": "firsts", "singular": "first" })));
    world.0.push(definition("example.com", &json!({ "plural": "nines", "singular": "nine" })));
    world.settle();
    world.get("nines")["spec"]["names"]["singular"] = "first".into();
    world.get("nines")["spec"]["names"]["shortNames"] = json!(["ni"]);
    world.settle();
    let nines = world.get("nines");
    assert_eq!(lines(nines), [r#"NamesAccepted False SingularConflict "first" is already in use"#, ESTABLISHED]);
    assert_eq!(nines.str_at("status/acceptedNames/singular"), "nine");
    assert_eq!(nines.at("status/acceptedNames/shortNames"), Some(&json!(["ni"])));
    nines["spec"]["names"]["singular"] = "nine".into();
    world.settle();
    assert_eq!(lines(world.get("nines")), [ACCEPTED, ESTABLISHED]);
}

#[test]
fn a_definition_can_swap_its_own_names() {
    let mut world = World::default();
    world.0.push(definition("example.com", &json!({ "plural": "tens", "singular": "ten", "shortNames": ["te"] })));
    world.settle();
    world.get("tens")["spec"]["names"]["singular"] = "te".into();
    world.get("tens")["spec"]["names"]["shortNames"] = json!(["ten"]);
    world.settle();
    let tens = world.get("tens");
    assert_eq!(lines(tens), [ACCEPTED, ESTABLISHED]);
    assert_eq!(tens.str_at("status/acceptedNames/singular"), "te");
}

#[test]
fn groups_do_not_share_names() {
    let mut world = World::default();
    for group in ["a.example.com", "b.example.com"] {
        world.0.push(definition(group, &json!({ "plural": "firsts" })));
    }
    world.settle();
    assert!(world.0.iter().all(|d| lines(d) == [ACCEPTED, ESTABLISHED]));
}
