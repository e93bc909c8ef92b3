//! Evaluates the rules of schemas (`x-kubernetes-validations`): CEL expressions about parts of an object and their
//! values before an update.

use std::collections::HashMap;
use std::sync::{Arc, RwLock};

use apimachinery::field::{Error, ErrorList, Path};
use cel::{CostBudget, Environment, EvalError, Program, Type, Variables, kubernetes};
use serde_json::Value;

use crate::path;
use crate::place::ValuePath;
use crate::table::{CelRule, SchemaFlags, SchemaId, SchemaTable};
use crate::types::declare;

/// A compiled rule.
#[derive(Debug)]
struct CompiledRule {
    program: Result<Program, cel::CompileError>,
    message: Option<Program>,
    uses_old: bool,
    /// Path of its errors below the value.
    path: String,
}

type Compiled = Arc<[CompiledRule]>;

/// Compiled rules by schema. A schema's rules are compiled when an object first needs them.
#[derive(Debug, Default)]
pub struct RulePrograms(RwLock<HashMap<SchemaId, Compiled>>);

impl RulePrograms {
    fn get(&self, table: &SchemaTable, id: SchemaId) -> Compiled {
        let known = self.0.read().ok().and_then(|known| known.get(&id).cloned());
        known.unwrap_or_else(|| {
            let compiled: Compiled = compile(table, id).into();
            if let Ok(mut known) = self.0.write() {
                known.insert(id, Arc::clone(&compiled));
            }
            compiled
        })
    }
}

fn compile(table: &SchemaTable, id: SchemaId) -> Vec<CompiledRule> {
    let mut environment = kubernetes::schema();
    let declared = declare(&mut environment, "selfType", table, id);
    let of = declared.map_or(Type::Dyn, |declared| declared.of);
    environment.set("self", of.clone());
    environment.set("oldSelf", of.clone());
    let mut optional = environment.clone();
    optional.set("oldSelf", Type::optional(of));
    let compile = |rule: &CelRule| {
        let environment: &Environment = if rule.optional_old { &optional } else { &environment };
        let program = environment.program(&rule.expression, &[Type::Bool]);
        let message = (!rule.message_expression.is_empty()).then(|| environment.program(&rule.message_expression, &[]));
        CompiledRule {
            uses_old: program.as_ref().is_ok_and(|program| program.uses("oldSelf")),
            program,
            message: message.and_then(Result::ok),
            path: table.shown_path(id, &rule.field_path),
        }
    };
    table.node(id).rules().iter().map(compile).collect()
}

impl SchemaTable {
    /// Converts a path to a field (`.labels['a.b']`) to the notation of field errors: `labels[a.b]`.
    fn shown_path(&self, of: SchemaId, path: &str) -> String {
        let mut shown = Path::default();
        let mut next = Some(of);
        for name in path::names(path) {
            let node = next.map(|id| self.node(id));
            let is_key = node.is_some_and(|node| node.properties.is_empty());
            shown = if is_key { shown.key(&name) } else { shown.child(&name) };
            next = node.and_then(|node| self.field(node, &name));
        }
        if path.is_empty() { String::new() } else { shown.to_string() }
    }
}

/// A value and its counterpart before the update.
#[derive(Clone, Copy)]
struct OldAndNewValue<'a> {
    of: SchemaId,
    old: &'a Value,
    new: &'a Value,
}

/// Determines whether faults are ignored: if the value, or the nearest surrounding value that has a counterpart, is
/// unchanged.
#[derive(Clone, Copy, Default)]
struct Ratchet<'a> {
    own: Option<OldAndNewValue<'a>>,
    around: Option<OldAndNewValue<'a>>,
}

impl<'a> Ratchet<'a> {
    /// Moves down into the value; `part` finds the counterpart there.
    fn below(self, part: impl FnOnce(OldAndNewValue<'a>) -> Option<OldAndNewValue<'a>>) -> Self {
        self.own.map_or(self, |own| Self { own: part(own), around: Some(own) })
    }
}

/// The cost budget is used up, so no more rules are evaluated.
struct CostBudgetExceeded;

type Step = Result<(), CostBudgetExceeded>;

/// Errors and warnings from the rules for an object.
#[derive(Debug, Default)]
pub struct RuleFindings {
    pub errors: ErrorList,
    /// Faults that are ignored because they existed before the update.
    pub warnings: ErrorList,
}

/// State during the evaluation of one object's rules.
struct RuleEvaluation<'a> {
    table: &'a SchemaTable,
    programs: &'a RulePrograms,
    budget: CostBudget,
    found: RuleFindings,
}

/// Evaluates the rules for an object; `old` is the object before the update.
pub fn evaluate(
    table: &SchemaTable,
    programs: &RulePrograms,
    root: SchemaId,
    new: &Value,
    old: Option<&Value>,
) -> RuleFindings {
    let budget = CostBudget::new(CostBudget::REQUEST_MAX);
    let base = Path::default();
    let mut evaluation = RuleEvaluation { table, programs, budget, found: RuleFindings::default() };
    let ratchet = Ratchet { own: old.map(|old| OldAndNewValue { of: root, old, new }), around: None };
    // If the budget is used up, an error already says so.
    let _ = evaluation.value(root, &ValuePath::root(&base), new, old, ratchet);
    evaluation.found
}

impl RuleEvaluation<'_> {
    /// Evaluates the rules of a schema and of all schemas below it.
    fn value(
        &mut self,
        id: SchemaId,
        place: &ValuePath<'_>,
        new: &Value,
        old: Option<&Value>,
        ratchet: Ratchet<'_>,
    ) -> Step {
        let table = self.table;
        let node = self.table.node(id);
        if new.is_null() || !node.is(SchemaFlags::RULES) {
            return Ok(());
        }
        self.own(id, place, new, old, ratchet)?;
        match new {
            Value::Array(items) => {
                let Some(of) = node.items else { return Ok(()) };
                let keyed = table.keyed(node, old);
                for (i, item) in items.iter().enumerate() {
                    let before = keyed.as_ref().and_then(|keyed| keyed.get(item));
                    let below = ratchet.below(|_| before.map(|old| OldAndNewValue { of, old, new: item }));
                    self.value(of, &place.index(i), item, before, below)?;
                }
            }
            Value::Object(fields) => {
                for (name, value) in fields {
                    let place = match table.property(node, name) {
                        Some(_) => place.field(name),
                        None => place.key(name),
                    };
                    let Some(of) = table.field(node, name) else { continue };
                    // The object's own standard fields are converted for each evaluation, so they never count as
                    // unchanged.
                    let below = match (ratchet.around, name.as_str()) {
                        (None, "apiVersion" | "kind") => Ratchet::default(),
                        _ => ratchet.below(|pair| Some(OldAndNewValue { of, old: pair.old.get(name)?, new: value })),
                    };
                    self.value(of, &place, value, old.and_then(|old| old.get(name)), below)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Evaluates the rules of this value only.
    fn own(
        &mut self,
        id: SchemaId,
        place: &ValuePath<'_>,
        new: &Value,
        old: Option<&Value>,
        ratchet: Ratchet<'_>,
    ) -> Step {
        let table = self.table;
        let rules = self.table.node(id).rules();
        if rules.is_empty() {
            return Ok(());
        }
        let ready = self.programs.get(table, id);
        let kind = table.node(id).kind.name();
        for (rule, ready) in rules.iter().zip(&*ready) {
            let program = match &ready.program {
                Ok(program) => program,
                Err(why) => {
                    self.found.errors.push(Error::invalid(&place.path(), kind, format!("rule compile error: {why}")));
                    continue;
                }
            };
            if ready.uses_old && old.is_none() && !rule.optional_old {
                continue;
            }
            let variables = Variables::new().with("self", new).with("oldSelf", old);
            let holds = program.run(&variables, &mut self.budget).map(|value| value.as_bool() == Some(true));
            let (error, step) = match holds {
                Ok(true) => continue,
                Ok(false) => {
                    let path = if ready.path.is_empty() { place.path() } else { place.path().child(&ready.path) };
                    let (error, step) = match self.told(rule, ready, &variables) {
                        Ok(message) => (with_reason(rule, &path, kind, message), Ok(())),
                        Err(why) => (Error::invalid(&path, kind, why), Err(CostBudgetExceeded)),
                    };
                    let pair = ratchet.own.or(ratchet.around).filter(|_| !ready.uses_old);
                    if pair.is_some_and(|pair| table.is_same(pair.of, pair.old, pair.new)) {
                        self.found.warnings.push(error);
                        step?;
                        continue;
                    }
                    (error, step)
                }
                Err(failure) => {
                    let (why, step) = refusal(&failure, rule.name());
                    (Error::invalid(&place.path(), kind, why), step)
                }
            };
            self.found.errors.push(error);
            step?;
        }
        Ok(())
    }

    /// The error message for a broken rule. Fails if nothing more can be evaluated.
    fn told<'v>(
        &mut self,
        rule: &CelRule,
        ready: &'v CompiledRule,
        variables: &Variables<'v>,
    ) -> Result<String, String> {
        let evaluated = ready.message.as_ref().map(|message| message.run(variables, &mut self.budget));
        match evaluated {
            Some(Ok(value)) => {
                let message = value.as_str().map(str::trim).unwrap_or_default();
                if !message.is_empty() && message.len() <= MESSAGE_MAX && !message.contains('\n') {
                    return Ok(message.to_owned());
                }
            }
            Some(Err(EvalError::OutOfBudget)) => {
                return Err(format!("messageExpression evaluation failed due to {OUT_OF_BUDGET_MESSAGE}"));
            }
            Some(Err(EvalError::TooCostly)) => {
                let no_more =
                    "no further validation rules will be run due to call cost exceeds limit for messageExpression";
                return Err(format!("{no_more}: {:?}", rule.message_expression));
            }
            Some(Err(_)) | None => {}
        }
        let failed = || format!("failed rule: {}", rule.expression);
        Ok(if rule.message.is_empty() { failed() } else { rule.message.to_string() })
    }
}

/// The longest message that an expression may produce, in bytes.
const MESSAGE_MAX: usize = 5 * 1024;
const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";
const OUT_OF_BUDGET_MESSAGE: &str = "running out of cost budget, no further validation rules will be run";

/// The message for a rule that could not be evaluated, and whether others are evaluated after it.
fn refusal(failure: &EvalError, rule: &str) -> (String, Step) {
    match failure {
        EvalError::OutOfBudget => (OUT_OF_BUDGET.to_owned(), Err(CostBudgetExceeded)),
        EvalError::TooCostly => {
            let no_more = "no further validation rules will be run due to call cost exceeds limit for rule";
            (format!("'{failure}': {no_more}: {rule}"), Err(CostBudgetExceeded))
        }
        _ if failure.to_string().starts_with("no such overload") => {
            let what = "call arguments did not match a supported operator, function or macro signature for rule";
            (format!("'{failure}': {what}: {rule}"), Ok(()))
        }
        _ => (format!("{failure} evaluating rule: {rule}"), Ok(())),
    }
}

fn with_reason(rule: &CelRule, path: &Path, kind: &str, message: String) -> Error {
    match &*rule.reason {
        "FieldValueForbidden" => Error::forbidden(path, message),
        "FieldValueRequired" => Error::required(path, message),
        "FieldValueDuplicate" => Error::duplicate(path, kind),
        _ => Error::invalid(path, kind, message),
    }
}
