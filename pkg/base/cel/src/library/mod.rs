//! The implementation of functions, one module per library. Their names and types are in `functions`; here they check
//! their actual arguments, because types may not be known earlier.

pub mod access;
mod conversions;
pub mod format;
pub mod formats;
pub mod image;
mod lists;
pub mod network;
pub mod objects;
mod operators;
mod optional;
mod quantity;
pub mod regex;
mod semver;
pub mod text;
mod times;
pub mod url;

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, Price};
use crate::value::Value;

/// Evaluates a call. [`EvalError::Misfit`] means that there is no overload for these arguments.
type Call = for<'a> fn(&mut CostMeter, &[Value<'a>]) -> Outcome<'a>;

#[derive(Debug)]
pub struct Function {
    name: &'static str,
    pub call: Call,
    /// Calculated before the call.
    pub price: Price,
    told: OverloadErrorStyle,
}

/// How an error about a missing overload refers to the function.
#[derive(Debug)]
enum OverloadErrorStyle {
    /// Without a name.
    Plain,
    /// With the name of the function.
    Name,
    /// With the name and the types of the arguments.
    Types,
}

const fn of(name: &'static str, call: Call, price: Price) -> Function {
    Function { name, call, price, told: OverloadErrorStyle::Types }
}

const fn named(name: &'static str, call: Call, price: Price) -> Function {
    Function { name, call, price, told: OverloadErrorStyle::Name }
}

const fn plain(name: &'static str, call: Call, price: Price) -> Function {
    Function { name, call, price, told: OverloadErrorStyle::Plain }
}

impl Function {
    /// The error for arguments that the function does not accept.
    pub fn misfit(&self, args: &[Value<'_>]) -> EvalError {
        match self.told {
            OverloadErrorStyle::Plain => EvalError::Misfit,
            // For values without order or sums, the error names the operator.
            OverloadErrorStyle::Name if operators::is_operand(self.name, args.first()) => EvalError::Misfit,
            OverloadErrorStyle::Name => EvalError::error(format!("no such overload: {}", self.name)),
            OverloadErrorStyle::Types => {
                let types: Vec<&str> = args.iter().map(Value::type_name).collect();
                // Some names include a type.
                let name = self.name.split('(').next().unwrap_or_default();
                EvalError::error(format!("no such overload: {name}({})", types.join(", ")))
            }
        }
    }
}

const TABLES: &[&[Function]] = &[
    access::TABLE,
    conversions::TABLE,
    format::TABLE,
    formats::TABLE,
    image::TABLE,
    lists::TABLE,
    network::TABLE,
    objects::TABLE,
    operators::TABLE,
    optional::TABLE,
    quantity::TABLE,
    regex::TABLE,
    semver::TABLE,
    text::TABLE,
    times::TABLE,
    url::TABLE,
];

static FUNCTIONS: LazyLock<HashMap<&'static str, &'static Function>> =
    LazyLock::new(|| TABLES.iter().flat_map(|table| table.iter()).map(|function| (function.name, function)).collect());

pub fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.get(name).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ast::operator;
    use crate::functions::{COMMON, DEVICES, PATCHES};

    /// These are separate steps of a program.
    const STEPS: &[&str] = &[
        operator::AND,
        operator::OR,
        operator::CONDITIONAL,
        operator::NOT_STRICTLY_FALSE,
        operator::INDEX,
        operator::OPTIONAL_INDEX,
        "cel.@mapInsert",
    ];

    #[test]
    fn every_function_can_be_called() {
        for name in COMMON.keys().chain(PATCHES.keys()).chain(DEVICES.keys()) {
            assert!(STEPS.contains(name) || find(name).is_some(), "{name}");
        }
        assert_eq!(FUNCTIONS.len(), TABLES.iter().map(|table| table.len()).sum::<usize>(), "a name is there twice");
    }
}
