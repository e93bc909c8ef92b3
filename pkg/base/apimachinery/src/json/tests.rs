//! serde_json is the judge.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::*;

#[derive(Debug, PartialEq, Deserialize)]
enum Shape {
    Point,
    Circle(f64),
    Line(u8, u8),
    Square { side: i32 },
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(untagged)]
enum Port {
    Number(u16),
    Name(String),
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Sample {
    name: String,
    count: Option<i64>,
    on: bool,
    shapes: Vec<Shape>,
    labels: BTreeMap<String, Port>,
    pair: (u8, ()),
    any: Value,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Flattened {
    name: String,
    #[serde(flatten)]
    rest: Sample,
}

const SAMPLE: &str = r#" {"name": "a longer näme\n\u00e9\ud83d\ude00", "count":-10,"o\u006e":true, "other": [{"a":[1e3,"\""]}, null],
    "shapes":["Point",{"Point":null},{"Circle":1.5},{"Line":[0,255]},{"Square":{"side":3}}], "n": 1,
    "labels":{"a":80,"é":"http and then more"},"pair":[1,null],"any":{"a":[[],{},false,18446744073709551615,-0,1E+2]}} "#;

fn assert_same<T: DeserializeOwned + PartialEq + Debug>(text: &str) {
    assert_eq!(from_str::<T>(text).ok(), serde_json::from_str::<T>(text).ok(), "{text}");
}

#[test]
fn every_small_change_of_a_text_gets_the_verdict_of_serde_json() {
    assert!(from_str::<Sample>(SAMPLE).is_ok() && from_str::<Flattened>(SAMPLE).is_ok());

    for (at, old) in SAMPLE.char_indices() {
        let (before, after) = (&SAMPLE[..at], &SAMPLE[at + old.len_utf8()..]);
        assert_same::<Sample>(before);

        for new in ["", ",", ":", "\"", "\\", "{", "}", "[", "]", "0", "-", "+", ".", "e", "n", " ", "\n", "\u{1}", "é"]
        {
            for text in [format!("{before}{new}{after}"), format!("{before}{new}{old}{after}")] {
                assert_same::<Value>(&text);
                assert_same::<Sample>(&text);
                assert_same::<Flattened>(&text);
            }
        }
    }
}

#[test]
fn all_sources_give_the_same() {
    let value: Value = serde_json::from_str(SAMPLE).expect("JSON");
    let expected: Sample = serde_json::from_str(SAMPLE).expect("a sample");

    assert_eq!(from_value::<Sample>(&value).expect("a sample"), expected);
    assert_eq!(from_slice::<Sample>(SAMPLE.as_bytes()).expect("a sample"), expected);
    assert!(from_slice::<String>(b"\"\xff\"").is_err());
}

#[test]
fn wrong_types_get_the_messages_of_serde_json() {
    for value in [json!({"name": 1}), json!({"count": "1"}), json!({"on": null}), json!({"shapes": {}}), json!(1.5)] {
        let text = format!("\n{value}");
        let ours = [from_str::<Sample>(&text), from_value(&value)];
        let theirs = [serde_json::from_str::<Sample>(&text), serde_json::from_value(value)];

        assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
    }
}

#[test]
fn only_texts_have_a_limit_of_depth() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    for depth in [127, 128, 100_000] {
        assert_same::<Value>(&nested(depth));
        assert_same::<Sample>(&format!(r#"{{"other":{}}}"#, nested(depth)));
    }

    let deep = (0..150).fold(Value::Null, |inner, _| json!([inner]));
    assert_eq!(from_value::<Value>(&deep).expect("a value"), deep);
}

#[test]
fn raw_values_are_those_of_serde_json() {
    let whole = format!("[1,\n{SAMPLE}, \"a\" ,null,[ ],-1.5]");
    for (at, old) in whole.char_indices() {
        let text = format!("{}{}", &whole[..at], &whole[at + old.len_utf8()..]);
        let ours = from_str_borrowed::<Vec<RawJson<'_>>>(&text).ok();
        let theirs = serde_json::from_str::<Vec<&RawValue>>(&text).ok();
        let theirs = theirs.map(|values| Vec::from_iter(values.into_iter().map(|value| RawJson(value.get()))));
        assert_eq!(ours, theirs, "{text}");
    }
    assert_eq!(from_str_borrowed::<Vec<RawJson<'_>>>(&whole).expect("a list")[1].0, SAMPLE.trim());
}

#[test]
fn a_list_of_one_has_no_spare_room() {
    let lists: Vec<Vec<String>> = super::from_str(r#"[[ ], ["a"]]"#).unwrap();
    assert_eq!([lists[0].capacity(), lists[1].capacity()], [0, 1]);
}
