//! Type checking and evaluation must agree: a typed expression returns a value of its type, or an error that is not
//! about types.

use std::fmt::Write as _;

use proptest::prelude::*;
use serde_json::json;

use crate::ast::operator;
use crate::functions::{COMMON, Overload, PATCHES};
use crate::kubernetes::AdmissionVariables;
use crate::types::Type;
use crate::{AccessDecision, AccessRequest, Authorizer, CostBudget, Environment, Variables};

/// Functions that no expression can refer to.
const HIDDEN: &[&str] = &[operator::NOT_STRICTLY_FALSE, "@sortByAssociatedKeys", "cel.@mapInsert"];

/// Types used for arguments of any type.
const PLAIN: &[Type] = &[Type::Int, Type::String, Type::Bool, Type::Double, Type::Uint, Type::Duration];

/// Values of types without parts.
const CONSTANTS: &[(&str, &[&str])] = &[
    ("int", &["1", "0", "-1", "3", "9223372036854775807", "object.i"]),
    ("uint", &["1u", "0u", "18446744073709551615u"]),
    ("double", &["1.5", "0.0", "-1e300", "object.f"]),
    ("bool", &["true", "false"]),
    ("string", &["'a'", "''", "'1'", "'a,b'", "'h\u{e9}llo'", "'%s'", "'UTC'", "'1.2.3'", "'10.0.0.0/8'", "object.s"]),
    ("bytes", &["b'a'", "b''", "b'\\xff'"]),
    ("null", &["null"]),
    ("dyn", &["dyn(1)", "dyn('a')", "object", "null"]),
    ("duration", &["duration('1h')", "duration('-1.5s')"]),
    ("timestamp", &["timestamp('2024-02-29T12:00:00Z')", "timestamp(0)"]),
    ("type", &["int", "type('a')"]),
    ("URL", &["url('https://a:1/b?c=d')"]),
    ("IP", &["ip('10.0.0.1')", "ip('::1')"]),
    ("CIDR", &["cidr('10.0.0.0/8')", "cidr('fd00::/8')"]),
    ("Quantity", &["quantity('1Gi')", "quantity('1.5')"]),
    ("Semver", &["semver('1.2.3')", "semver('v1', true)"]),
    ("Image", &["image('nginx')"]),
    ("NamedFormat", &["format.uuid()"]),
    ("Authorizer", &["authorizer"]),
    ("PathCheck", &["authorizer.path('/a')"]),
    ("GroupCheck", &["authorizer.group('')"]),
    ("ResourceCheck", &["authorizer.requestResource"]),
    ("Decision", &["authorizer.requestResource.check('get')"]),
];

/// Derives choices from a number.
struct Choices(u64);

impl Choices {
    fn below(&mut self, count: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % count
    }

    fn of<'t, T>(&mut self, list: &'t [T]) -> &'t T {
        &list[self.below(list.len())]
    }

    /// An expression of the given type.
    fn expression(&mut self, of: &Type, depth: usize) -> String {
        if depth > 0 && self.below(3) > 0 {
            let all: Vec<&Overload> = overloads().filter(|overload| overload.result == *of).collect();
            if !all.is_empty() {
                let overload = *self.of(&all);
                return self.call(overload, depth - 1);
            }
        }
        self.value(of, depth)
    }

    fn value(&mut self, of: &Type, depth: usize) -> String {
        let depth = depth.saturating_sub(1);
        match of {
            Type::List(item) => {
                let items: Vec<String> = (0..=self.below(3)).map(|_| self.expression(item, depth)).collect();
                format!("[{}]", items.join(", "))
            }
            Type::Map(entry) => format!("{{{}: {}}}", self.expression(&entry.0, 0), self.expression(&entry.1, depth)),
            Type::Optional(value) => format!("optional.of({})", self.expression(value, depth)),
            Type::Type(_) => "int".to_owned(),
            _ => {
                let name = |of: &Type| of.to_string().rsplit('.').next().unwrap_or_default().to_owned();
                let known = CONSTANTS.iter().find(|(known, _)| *known == name(of));
                let (_, values) = known.unwrap_or_else(|| panic!("no value of type {of}"));
                (*self.of(values)).to_owned()
            }
        }
    }

    fn call(&mut self, overload: &Overload, depth: usize) -> String {
        let parameters: Vec<Type> = (0..overload.parameters).map(|_| self.of(PLAIN).clone()).collect();
        let types: Vec<Type> = overload.args.iter().map(|arg| filled(arg, &parameters)).collect();
        let args: Vec<String> = types.iter().map(|of| format!("({})", self.expression(of, depth))).collect();
        written(overload, &args)
    }
}

/// A type with its parameters replaced; keys of maps are texts.
fn filled(of: &Type, parameters: &[Type]) -> Type {
    match of {
        Type::Param(number) => parameters[*number as usize].clone(),
        Type::List(item) => Type::list(filled(item, parameters)),
        Type::Optional(value) => Type::optional(filled(value, parameters)),
        Type::Map(entry) => Type::map(filled(&entry.0, parameters), filled(&entry.1, parameters)),
        _ => of.clone(),
    }
}

fn overloads() -> impl Iterator<Item = &'static Overload> {
    let all = COMMON.values().chain(PATCHES.values()).flatten();
    all.filter(|overload| !HIDDEN.contains(&overload.function))
}

/// A call in CEL's notation.
fn written(overload: &Overload, args: &[String]) -> String {
    match (overload.function, args) {
        (operator::CONDITIONAL, [condition, yes, no]) => format!("{condition} ? {yes} : {no}"),
        (operator::INDEX, [list, index]) => format!("{list}[{index}]"),
        (operator::OPTIONAL_INDEX, [list, index]) => format!("{list}[?{index}]"),
        (operator::IN, [item, list]) => format!("{item} in {list}"),
        (name, [operand]) if name.ends_with('_') => format!("{}{operand}", &name[..1]),
        (name, [left, right]) if name.starts_with('_') => format!("{left} {} {right}", name.trim_matches('_')),
        (name, [target, args @ ..]) if overload.member => format!("{target}.{name}({})", args.join(", ")),
        (name, args) => format!("{name}({})", args.join(", ")),
    }
}

struct Everybody;

impl Authorizer for Everybody {
    fn authorize(&self, access: &AccessRequest) -> AccessDecision {
        AccessDecision { allowed: access.verb == "get", reason: "so".to_owned(), error: None }
    }
}

/// The unexpected result of evaluating a compiled expression, if there is one.
fn disagreement(environment: &Environment, text: &str) -> Option<String> {
    // Constants may fail before there is a program.
    let program = environment.program(text, &[]).ok()?;
    let object = json!({ "i": 7, "f": 2.5, "s": "text" });
    let access = AccessRequest::default();
    let variables = Variables::new().with("object", &object).with_authorizer(&Everybody, &access);
    let mut budget = CostBudget::new(20_000);
    match program.run(&variables, &mut budget) {
        Ok(value) => {
            let found = value.type_name();
            let want = program.result_type().runtime_name();
            let is_dyn = program.result_type().is_dyn() || found == "null_type" || text.contains("dyn(");
            (found != want && !is_dyn).then(|| format!("{want} is a {found}"))
        }
        Err(failure) => {
            let text_of = failure.to_string();
            let is_misfit =
                ["no such overload", "unsupported index", "expected iterable"].iter().any(|t| text_of.contains(t));
            // Where types are unknown, arguments may not fit.
            let is_excused = ["dyn", "object", "null", "containsIP"].iter().any(|part| text.contains(part));
            (is_misfit && !is_excused).then_some(text_of)
        }
    }
}

fn environment() -> Environment {
    AdmissionVariables { authorizer: true, patches: true, ..AdmissionVariables::default() }.environment()
}

#[test]
fn every_overload_is_evaluated() {
    let environment = environment();
    let mut wrong = String::new();
    for overload in overloads() {
        let mut compiled = false;
        for seed in 0..12 {
            let text = Choices(seed).call(overload, 0);
            compiled |= environment.compile(&text).is_ok();
            if let Some(why) = disagreement(&environment, &text) {
                let _ = writeln!(wrong, "{text}: {why}");
            }
        }
        if !compiled {
            let text = Choices(0).call(overload, 0);
            let _ = writeln!(wrong, "{text} does not compile: {:?}", environment.program(&text, &[]).err());
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

proptest! {
    #[test]
    fn what_is_well_typed_ends_in_no_type_error(seed in any::<u64>()) {
        let mut choices = Choices(seed);
        let of = choices.of(PLAIN).clone();
        let text = choices.expression(&of, 4);
        prop_assert_eq!(disagreement(&environment(), &text), None, "{}", text);
    }
}
