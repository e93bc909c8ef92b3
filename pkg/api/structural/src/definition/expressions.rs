//! Checks the CEL rules of schemas before they are stored: they must compile, with `self` of the type that the schema
//! declares, and must not cost too much.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::tree::JsonFields;
use cel::kubernetes::schema;
use cel::{Environment, Type};
use serde_json::Value;

use crate::read::SchemaPosition;
use crate::table::SchemaTable;
use crate::types::{REQUEST_MAX, declare};

/// Cost limit of one expression, multiplied by how often it can be evaluated for one object.
const COST_MAX: u64 = 10_000_000;
/// Cost limit for all expressions of a schema.
const TOTAL_MAX: u64 = 100_000_000;
/// How many of the most expensive expressions are named if the total is too high and they cost enough.
const NAMED: usize = 4;
const NAMED_MIN: u64 = TOTAL_MAX / 100;

/// The rules found in a schema.
#[derive(Default)]
pub struct DeclaredRules {
    errors: ErrorList,
    total: u64,
    /// The most expensive first.
    dearest: Vec<(u64, Path)>,
}

impl DeclaredRules {
    /// Checks the rules of `x-kubernetes-validations`. `is_resource` means that the schema describes a whole object,
    /// embedded or not. `count` is how often its data can occur in one object, if the schema limits that.
    pub fn check(&mut self, at: &Path, owner: &Value, is_resource: bool, count: Option<u64>) {
        let rules = owner.list("x-kubernetes-validations");
        if rules.is_empty() {
            return;
        }
        let mut environment = schema();
        let mut of = Type::Dyn;
        let mut least = 1;
        let (table, id) = SchemaTable::of_place(owner, SchemaPosition { is_root: is_resource, is_open: false });
        if let Some(declared) = declare(&mut environment, "selfType", &table, id) {
            environment.set_shape(declared.shape);
            (of, least) = (declared.of, declared.least);
        }
        // As often as it fits into a request, each with a comma.
        let count = count.unwrap_or(REQUEST_MAX / (least + 1));
        environment.set("self", of.clone());
        environment.set("oldSelf", of.clone());
        let mut optional = environment.clone();
        optional.set("oldSelf", Type::optional(of));
        for (i, rule) in rules.iter().enumerate() {
            let environment = if rule.flag("optionalOldSelf") { &optional } else { &environment };
            self.compile(&at.index(i), environment, rule, count);
        }
    }

    /// Compiles a rule and its message.
    fn compile(&mut self, at: &Path, environment: &Environment, rule: &Value, count: u64) {
        let expression = rule.text("rule");
        let message = rule.text("messageExpression");
        if expression.trim().is_empty() {
            return;
        }
        let at_rule = at.child("rule");
        let program = environment.estimate(expression).map_err(|error| error.to_string()).and_then(|found| {
            if found.of != Type::Bool {
                return Err("cel expression must evaluate to a bool".to_owned());
            }
            let program = found.program.map_err(|error| error.to_string())?;
            self.observe(at_rule.clone(), "rule", found.cost.max.saturating_mul(count));
            Ok(program)
        });
        let program = match program {
            Ok(program) => program,
            Err(why) => return self.errors.push(Error::invalid(&at_rule, rule.clone(), why)),
        };
        if rule.flag("optionalOldSelf") && !program.uses("oldSelf") {
            let why = "may not be set if oldSelf is not used in rule";
            self.errors.push(Error::invalid(&at.child("optionalOldSelf"), true, why));
        }
        if message.trim().is_empty() {
            return;
        }
        let at = at.child("messageExpression");
        let why = match environment.estimate(message) {
            Ok(found) if found.of == Type::String || found.of == Type::list(Type::String) => {
                // A message is evaluated only once.
                return self.observe(at, "messageExpression", found.cost.max);
            }
            Ok(_) => "messageExpression must evaluate to a string or a list of strings".to_owned(),
            Err(why) => format!("messageExpression {why}"),
        };
        self.errors.push(Error::invalid(&at, rule.clone(), why));
    }

    /// Adds up the cost of an expression.
    fn observe(&mut self, at: Path, what: &str, cost: u64) {
        if cost > COST_MAX {
            let why = over_budget(&format!("estimated {what} cost"), cost, COST_MAX);
            self.errors.push(Error::forbidden(&at, why));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= NAMED_MIN {
            let place = self.dearest.partition_point(|(known, _)| *known >= cost);
            self.dearest.insert(place, (cost, at));
            self.dearest.truncate(NAMED);
        }
    }

    /// Reports all errors of the rules; `at` is the path of the schema.
    pub fn finish(self, errors: &mut ErrorList, at: &Path) {
        errors.extend(self.errors);
        if self.total <= TOTAL_MAX {
            return;
        }
        for (_, at) in &self.dearest {
            let why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            errors.push(Error::forbidden(at, why));
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        errors.push(Error::forbidden(at, over_budget(what, self.total, TOTAL_MAX)));
    }
}

fn over_budget(what: &str, cost: u64, limit: u64) -> String {
    let factor = cost as f64 / limit as f64;
    let factor = match factor {
        _ if factor > 100.0 => "more than 100x".to_owned(),
        // The decimals show that it exceeds the limit.
        _ if factor < 1.5 => format!("{factor:.6}x"),
        _ => format!("{factor:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dearest_are_named() {
        let mut rules = DeclaredRules::default();
        for (name, cost) in
            [("a", 999_999), ("b", 2_000_000), ("c", 9_000_000), ("d", 1_000_000), ("e", 9_000_000), ("f", 90_000_000)]
        {
            rules.observe(Path::new(name), "rule", cost);
        }
        let mut errors = ErrorList::new();
        rules.finish(&mut errors, &Path::new("schema"));
        let paths: Vec<String> =
            errors.iter().map(|e| e.to_string().split_once(": ").unwrap_or_default().0.to_owned()).collect();
        assert_eq!(paths, ["f", "f", "c", "e", "b", "schema"]);
    }

    #[test]
    fn factors_are_told_as_upstream() {
        for (cost, want) in [
            (10_000_001, "1.000000x"),
            (14_999_990, "1.499999x"),
            (15_000_000, "1.5x"),
            (999_400_000, "99.9x"),
            (1_000_000_000, "100.0x"),
            (1_000_000_001, "more than 100x"),
            (u64::MAX, "more than 100x"),
        ] {
            let told = over_budget("cost", cost, COST_MAX);
            assert!(told.starts_with(&format!("cost exceeds budget by factor of {want} (")), "{cost}: {told}");
        }
    }
}
