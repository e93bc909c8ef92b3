//! Expressions: parsed, checked, estimated and evaluated.
#![no_main]

use std::sync::LazyLock;

use cel::{CostBudget, Environment, Variables};
use serde_json::json;

static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(cel::kubernetes::schema);

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Ok(Ok(program)) = ENVIRONMENT.estimate(text).map(|compiled| compiled.program) {
        let object = json!({ "a": [1, -2, 3], "b": "tëxt", "c": { "k": 1.5, "n": null }, "d": [{ "a": true }] });
        let variables = Variables::new().with("self", &object).with("oldSelf", &object);
        let _ = program.run(&variables, &mut CostBudget::new(CostBudget::CALL_MAX));
    }
});
