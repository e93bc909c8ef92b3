//! Expressions and their results. `expressions.txt` contains the answers of a real API server.

use serde_json::{Value as Json, json};

use crate::kubernetes::AdmissionVariables;
use crate::library;
use crate::run::CostMeter;
use crate::value::{Text, Value};
use crate::{CostBudget, Environment, Type, Variables};

const EXPRESSIONS: &str = include_str!("expressions.txt");

/// The type and value of an expression as written by `'%s %s'.format([type(x), x])`, or its error.
fn evaluate(environment: &Environment, text: &str, object: &Json) -> String {
    let program = match environment.program(text, &[]) {
        Ok(program) => program,
        Err(why) => return format!("REFUSED {why}"),
    };
    let request = request();
    let variables = Variables::new().with("object", object).with("request", &request);
    let variables = variables.with("oldObject", None).with("namespaceObject", None);
    match program.run(&variables, &mut CostBudget::new(CostBudget::REQUEST_MAX)) {
        Ok(value) => shown(&value),
        Err(failure) => format!("ERROR {failure}"),
    }
}

fn shown(value: &Value<'_>) -> String {
    let format = library::find("format").expect("a function");
    let of = Value::Type(Text::Borrowed(value.type_name()));
    let args = [Value::text("%s %s"), Value::list(vec![of, value.clone()])];
    match (format.call)(&mut CostMeter::for_output(), &args) {
        Ok(Value::String(text)) => text.trim_end().to_owned(),
        // Values without a text have a type.
        _ => value.type_name().to_owned(),
    }
}

/// The data for the expressions in the tables.
fn object() -> Json {
    json!({
        "apiVersion": "celjudge.coracle.dev/v1",
        "kind": "Thing",
        "metadata": { "name": "o", "labels": { "a": "b" } },
        "spec": {
            "i": 3, "f": 1.5, "whole": 2.0, "s": "text", "b": true, "n": null, "list": [1, 2, 3],
            "names": ["a", "b", "a"], "mixed": [1, "a", null, 1.5], "map": { "x": 1, "y": 2 },
            "deep": { "a": [{ "name": "n1", "v": 1 }, { "name": "n2", "v": 2 }] },
            "time": "2024-01-02T03:04:05Z", "big": 9_007_199_254_740_993_i64, "empty": {}, "none": []
        }
    })
}

fn request() -> Json {
    json!({
        "name": "o", "operation": "CREATE", "dryRun": true,
        "kind": { "group": "celjudge.coracle.dev", "version": "v1", "kind": "Thing" },
        "requestResource": { "group": "celjudge.coracle.dev", "version": "v1", "resource": "things" },
        "userInfo": { "username": "admin", "uid": "admin", "groups": ["system:masters", "system:authenticated"] },
        "options": { "apiVersion": "meta.k8s.io/v1", "dryRun": ["All"], "kind": "CreateOptions" }
    })
}

/// Compares the results of a table's expressions with upstream's answers.
fn judge(table: &str, evaluate: impl Fn(&str) -> String) {
    let mut wrong = Vec::new();
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (text, want) = line.split_once("  =>  ").unwrap_or_else(|| panic!("no answer: {line}"));
        let found = evaluate(text).replace('\n', "\\n");
        if found != want {
            wrong.push(format!("{text}\n    want {want}\n    got  {found}"));
        }
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn expressions_give_what_upstream_gives() {
    let object = object();
    let environment = AdmissionVariables { authorizer: true, ..AdmissionVariables::default() }.environment();
    judge(EXPRESSIONS, |text| evaluate(&environment, text, &object));
}

#[test]
fn devices_are_told_by_their_attributes() {
    let device = json!({
        "driver": "d", "allowMultipleAllocations": false,
        "attributes": { "d": {
            "name": { "string": "a" }, "count": { "int": 3 }, "on": { "bool": true }, "v": { "version": "1.2.3" },
            "names": { "strings": ["a", "b"] }
        } },
        "capacity": { "d": { "memory": { "value": "1Gi" } } }
    });
    let environment = crate::kubernetes::device();
    for (text, want) in [
        ("device.driver == 'd' && !device.allowMultipleAllocations", "bool true"),
        ("device.attributes['d'].name == 'a' && device.attributes['d'].count > 2", "bool true"),
        ("device.attributes['d'].v.isGreaterThan(semver('1.2.0')) && device.attributes['d'].on", "bool true"),
        ("device.attributes['d'].names.includes('b') && device.attributes['d'].name.includes('a')", "bool true"),
        ("device.capacity['d'].memory.compareTo(quantity('1024Mi'))", "int 0"),
        ("device.attributes['other'].name", "ERROR no such key: name"),
        ("has(device.attributes['other'].name) || 'other' in device.attributes", "bool false"),
    ] {
        let program = environment.program(text, &[]).unwrap_or_else(|why| panic!("{text}: {why}"));
        let variables = Variables::new().with("device", &device);
        let result = program.run(&variables, &mut CostBudget::new(CostBudget::CALL_MAX));
        assert_eq!(result.map_or_else(|failure| format!("ERROR {failure}"), |value| shown(&value)), want, "{text}");
    }
}

/// A schema with a property of every type.
fn schema() -> Environment {
    let mut environment = crate::kubernetes::schema();
    let mut object = |name: &str, fields: &[(&str, Type)]| {
        environment.add_object(name, fields.iter().map(|(name, of)| ((*name).to_owned(), of.clone())).collect())
    };
    let item = object("item", &[("name", Type::String), ("v", Type::Int), ("extra", Type::String)]);
    let keep = object("keep", &[("known", Type::String)]);
    let nothing = object("nothing", &[]);
    let metadata = object("metadata", &[("name", Type::String), ("generateName", Type::String)]);
    let embedded = object("embedded", &[("apiVersion", Type::String), ("kind", Type::String), ("metadata", metadata)]);
    let keyed = Type::keyed_list(item.clone(), vec!["name".to_owned()]);
    let this = object(
        "self",
        &[
            ("i", Type::Int),
            ("f", Type::Double),
            ("s", Type::String),
            ("b", Type::Bool),
            ("ios", Type::Dyn),
            ("iosText", Type::Dyn),
            ("time", Type::Timestamp),
            ("date", Type::Timestamp),
            ("dur", Type::Duration),
            ("bytes", Type::Bytes),
            ("uuid", Type::String),
            ("badless", nothing),
            ("names", Type::list(Type::String)),
            ("set", Type::set(Type::String)),
            ("set2", Type::set(Type::String)),
            ("keyed", keyed.clone()),
            ("keyed2", keyed),
            ("map", Type::map(Type::String, Type::Int)),
            ("nul", Type::Int),
            ("__namespace__", Type::String),
            ("a__dash__b__dot__c__slash__d", Type::String),
            ("x__underscores__y", Type::String),
            ("obj", item.clone()),
            ("obj2", item),
            ("keep", keep),
            ("emb", embedded),
            ("timeMap", Type::map(Type::String, Type::Timestamp)),
            ("quant", Type::String),
        ],
    );
    environment.set("self", this);
    environment
}

#[test]
fn rules_of_schemas_read_their_data_as_upstream() {
    let data = json!({
        "i": 3, "f": 2, "s": "text", "b": true, "ios": 80, "iosText": "http", "time": "2024-01-02T03:04:05Z",
        "date": "2024-01-02", "dur": "3 days", "bytes": "aGk=", "uuid": "123e4567-e89b-12d3-a456-426614174000",
        "badless": { "a": 1 }, "names": ["a", "b"], "set": ["a", "b"], "set2": ["b", "a"],
        "keyed": [{ "name": "a", "v": 1 }, { "name": "b", "v": 2 }],
        "keyed2": [{ "name": "b", "v": 2 }, { "name": "a", "v": 1 }],
        "map": { "x": 1, "a-b": 2, "namespace": 3 }, "nul": null, "namespace": "ns", "a-b.c/d": "odd",
        "x__y": "under", "obj": { "name": "n", "v": 1 }, "obj2": { "name": "n", "v": 1 },
        "keep": { "known": "k", "other": 1 },
        "emb": { "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "p" }, "spec": { "x": 1 } },
        "timeMap": { "a": "2024-01-02T03:04:05Z" }, "quant": "1Gi"
    });
    let environment = schema();
    judge(include_str!("rules.txt"), |text| match environment.program(text, &[]) {
        Ok(program) => {
            let variables = Variables::new().with("self", &data);
            let result = program.run(&variables, &mut CostBudget::new(CostBudget::REQUEST_MAX));
            result.map_or_else(|failure| format!("ERROR {failure}"), |value| shown(&value))
        }
        Err(why) => format!("REFUSED {why}"),
    });
}
