//! Expands macros. They are found by name, style and number of arguments.

use crate::ast::{Comprehension, Expr, ExprKind, ListElement, Literal, operator};

/// The accumulator of loops. No user-defined identifier can have this name.
pub const ACCUMULATOR: &str = "@result";
/// Name of an expression that is used twice but exists once in the tree.
pub const REPEATED: &str = "@target";
/// The variable of loops over an empty list.
const UNUSED: &str = "#unused";

/// Invalid arguments of a macro.
#[derive(Debug)]
pub struct MacroError {
    pub at: usize,
    pub text: String,
}

impl MacroError {
    fn new(expr: &Expr, text: impl Into<String>) -> Self {
        Self { at: expr.at, text: text.into() }
    }
}

/// The use of a macro: position, the expression before the dot, and the arguments, whose number is right.
struct MacroCall {
    at: usize,
    target: Expr,
    args: Vec<Expr>,
}

type Expanded = Result<Expr, MacroError>;

struct Macro {
    name: &'static str,
    args: usize,
    expand: fn(MacroCall) -> Expanded,
}

const fn of(name: &'static str, args: usize, expand: fn(MacroCall) -> Expanded) -> Macro {
    Macro { name, args, expand }
}

/// Macros that follow a dot.
const RECEIVER: &[Macro] = &[
    of("all", 2, all),
    of("all", 3, all),
    of("exists", 2, exists),
    of("exists", 3, exists),
    of("exists_one", 2, exists_one),
    of("exists_one", 3, exists_one),
    of("existsOne", 2, exists_one),
    of("existsOne", 3, exists_one),
    of("map", 2, map),
    of("map", 3, map),
    of("filter", 2, filter),
    of("transformList", 3, transform_list),
    of("transformList", 4, transform_list),
    of("transformMap", 3, transform_map),
    of("transformMap", 4, transform_map),
    of("transformMapEntry", 3, transform_map_entry),
    of("transformMapEntry", 4, transform_map_entry),
    of("optMap", 2, |used| optional_map(used, "optMap")),
    of("optFlatMap", 2, |used| optional_map(used, "optFlatMap")),
    of("sortBy", 2, sort_by),
];

/// Returns a call unchanged or expanded.
pub fn expand(at: usize, name: &str, target: Option<Expr>, args: Vec<Expr>) -> Expanded {
    match target {
        None if name == "has" && args.len() == 1 => has(at, args),
        None => Ok(Expr::call(at, name, args)),
        Some(target) if name == "bind" && args.len() == 3 && is_ident(&target, "cel") => {
            bind(MacroCall { at, target, args })
        }
        Some(target) => match RECEIVER.iter().find(|m| m.name == name && m.args == args.len()) {
            Some(found) => (found.expand)(MacroCall { at, target, args }),
            None => Ok(call_of(at, target, name, args)),
        },
    }
}

fn is_ident(expr: &Expr, name: &str) -> bool {
    matches!(&expr.kind, ExprKind::Ident(known) if known == name)
}

fn call_of(at: usize, target: Expr, function: &str, args: Vec<Expr>) -> Expr {
    Expr::new(at, ExprKind::Call { target: Some(Box::new(target)), function: function.to_owned(), args })
}

fn has(at: usize, mut args: Vec<Expr>) -> Expanded {
    let arg = args.swap_remove(0);
    match arg.kind {
        ExprKind::Select { operand, field, test: false } => {
            Ok(Expr::new(at, ExprKind::Select { operand, field, test: true }))
        }
        _ => Err(MacroError::new(&arg, "invalid argument to has() macro")),
    }
}

/// The name of a variable.
fn variable(expr: &Expr, otherwise: &str) -> Result<String, MacroError> {
    match &expr.kind {
        ExprKind::Ident(name) if matches!(name.as_str(), ACCUMULATOR | "__result__") => {
            Err(MacroError::new(expr, "iteration variable overwrites accumulator variable"))
        }
        ExprKind::Ident(name) => Ok(name.clone()),
        _ => Err(MacroError::new(expr, otherwise)),
    }
}

/// A loop under construction: the macro, and the arguments after the variables.
struct ComprehensionBuilder {
    at: usize,
    range: Expr,
    variables: Vec<String>,
    args: std::vec::IntoIter<Expr>,
}

impl ComprehensionBuilder {
    /// Uses the first `count` arguments as variables.
    fn new(used: MacroCall, count: usize, otherwise: &str) -> Result<Self, MacroError> {
        let variables = used.args[..count].iter().map(|arg| variable(arg, otherwise)).collect::<Result<Vec<_>, _>>()?;
        if let [first, second] = &variables[..]
            && first == second
        {
            return Err(MacroError::new(&used.args[1], format!("duplicate variable name: {second}")));
        }
        let mut args = used.args.into_iter();
        args.by_ref().take(count).for_each(drop);
        Ok(Self { at: used.at, range: used.target, variables, args })
    }

    /// A predicate for an item, or for index or key and item.
    fn quantifier(used: MacroCall) -> Result<Self, MacroError> {
        let count = used.args.len() - 1;
        Self::new(used, count, "argument must be a simple name")
    }

    fn arg(&mut self) -> Expr {
        self.args.next().unwrap_or_else(|| Expr::new(self.at, ExprKind::Error))
    }

    fn accumulator(&self) -> Expr {
        Expr::ident(self.at, ACCUMULATOR)
    }

    fn call(&self, function: &str, args: Vec<Expr>) -> Expr {
        Expr::call(self.at, function, args)
    }

    fn bool(&self, value: bool) -> Expr {
        Expr::literal(self.at, Literal::Bool(value))
    }

    fn int(&self, value: i64) -> Expr {
        Expr::literal(self.at, Literal::Int(value))
    }

    /// `[item]`.
    fn list(&self, item: Option<Expr>) -> Expr {
        let elements = item.into_iter().map(|value| ListElement { optional: false, value }).collect();
        Expr::new(self.at, ExprKind::List(elements))
    }

    /// `step`, or the unchanged accumulator if `filter` is false.
    fn when(&self, filter: Option<Expr>, step: Expr) -> Expr {
        match filter {
            Some(filter) => self.call(operator::CONDITIONAL, vec![filter, step, self.accumulator()]),
            None => step,
        }
    }

    fn end(self, init: Expr, condition: Expr, step: Expr, result: Expr) -> Expr {
        let comprehension = Comprehension {
            variables: self.variables,
            range: self.range,
            accumulator: ACCUMULATOR.to_owned(),
            init,
            condition,
            step,
            result,
        };
        Expr::new(self.at, ExprKind::Comprehension(Box::new(comprehension)))
    }

    /// A loop that builds a value from all items.
    fn gather(self, init: Expr, step: Expr) -> Expr {
        let condition = self.bool(true);
        let result = self.accumulator();
        self.end(init, condition, step, result)
    }
}

fn all(used: MacroCall) -> Expanded {
    let mut loops = ComprehensionBuilder::quantifier(used)?;
    let predicate = loops.arg();
    let init = loops.bool(true);
    let result = loops.accumulator();
    let condition = loops.call(operator::NOT_STRICTLY_FALSE, vec![loops.accumulator()]);
    let step = loops.call(operator::AND, vec![loops.accumulator(), predicate]);
    Ok(loops.end(init, condition, step, result))
}

fn exists(used: MacroCall) -> Expanded {
    let mut loops = ComprehensionBuilder::quantifier(used)?;
    let predicate = loops.arg();
    let init = loops.bool(false);
    let result = loops.accumulator();
    let not_yet = loops.call(operator::NOT, vec![loops.accumulator()]);
    let condition = loops.call(operator::NOT_STRICTLY_FALSE, vec![not_yet]);
    let step = loops.call(operator::OR, vec![loops.accumulator(), predicate]);
    Ok(loops.end(init, condition, step, result))
}

fn exists_one(used: MacroCall) -> Expanded {
    let mut loops = ComprehensionBuilder::quantifier(used)?;
    let predicate = loops.arg();
    let init = loops.int(0);
    let condition = loops.bool(true);
    let more = loops.call(operator::ADD, vec![loops.accumulator(), loops.int(1)]);
    let step = loops.when(Some(predicate), more);
    let result = loops.call(operator::EQUAL, vec![loops.accumulator(), loops.int(1)]);
    Ok(loops.end(init, condition, step, result))
}

/// A list of the results of `transform` for the items that pass `filter`.
fn collect(mut loops: ComprehensionBuilder, has_filter: bool) -> Expr {
    let filter = has_filter.then(|| loops.arg());
    let transform = loops.arg();
    let more = loops.call(operator::ADD, vec![loops.accumulator(), loops.list(Some(transform))]);
    let init = loops.list(None);
    let step = loops.when(filter, more);
    loops.gather(init, step)
}

fn map(used: MacroCall) -> Expanded {
    let has_filter = used.args.len() == 3;
    Ok(collect(ComprehensionBuilder::new(used, 1, "argument is not an identifier")?, has_filter))
}

fn filter(used: MacroCall) -> Expanded {
    let item = used.args[0].clone();
    let mut loops = ComprehensionBuilder::new(used, 1, "argument is not an identifier")?;
    let predicate = loops.arg();
    let more = loops.call(operator::ADD, vec![loops.accumulator(), loops.list(Some(item))]);
    let init = loops.list(None);
    let step = loops.when(Some(predicate), more);
    Ok(loops.gather(init, step))
}

fn transform_list(used: MacroCall) -> Expanded {
    let has_filter = used.args.len() == 4;
    Ok(collect(ComprehensionBuilder::new(used, 2, "argument must be a simple name")?, has_filter))
}

fn transform_map(used: MacroCall) -> Expanded {
    let key = used.args[0].clone();
    insert_all(used, Some(key))
}

fn transform_map_entry(used: MacroCall) -> Expanded {
    insert_all(used, None)
}

/// Inserts all entries into a map: under `key`, or from maps of entries.
fn insert_all(used: MacroCall, key: Option<Expr>) -> Expanded {
    let has_filter = used.args.len() == 4;
    let mut loops = ComprehensionBuilder::new(used, 2, "argument must be a simple name")?;
    let filter = has_filter.then(|| loops.arg());
    let transform = loops.arg();
    let args = [loops.accumulator()].into_iter().chain(key).chain([transform]).collect();
    let step = loops.when(filter, loops.call("cel.@mapInsert", args));
    let init = Expr::new(loops.at, ExprKind::Map(Vec::new()));
    Ok(loops.gather(init, step))
}

/// `result` with `name` as another name for `value`. Implemented as a loop over nothing with `value` as accumulator.
fn with_name(at: usize, name: &str, value: Expr, result: Expr) -> Expr {
    let comprehension = Comprehension {
        variables: vec![UNUSED.to_owned()],
        range: Expr::new(at, ExprKind::List(Vec::new())),
        accumulator: name.to_owned(),
        init: value,
        condition: Expr::literal(at, Literal::Bool(false)),
        step: Expr::ident(at, name),
        result,
    };
    Expr::new(at, ExprKind::Comprehension(Box::new(comprehension)))
}

fn bind(used: MacroCall) -> Expanded {
    let mut args = used.args.into_iter();
    match (args.next(), args.next(), args.next()) {
        (Some(Expr { kind: ExprKind::Ident(name), .. }), Some(value), Some(result)) => {
            Ok(with_name(used.at, &name, value, result))
        }
        (Some(other), ..) => Err(MacroError::new(&other, "cel.bind() variable names must be simple identifiers")),
        _ => Ok(Expr::new(used.at, ExprKind::Error)),
    }
}

/// `optMap` and `optFlatMap`. The target gets a name, so that it exists only once in the tree.
fn optional_map(used: MacroCall, name: &str) -> Expanded {
    let at = used.at;
    let mut args = used.args.into_iter();
    let (Some(item), Some(transform)) = (args.next(), args.next()) else { return Ok(Expr::new(at, ExprKind::Error)) };
    let ExprKind::Ident(variable) = &item.kind else {
        return Err(MacroError::new(&item, format!("{name}() variable name must be a simple identifier")));
    };
    let target = || Expr::ident(at, REPEATED);
    let value = call_of(at, target(), "value", Vec::new());
    let mapped = with_name(at, variable, value, transform);
    let some = if name == "optMap" { Expr::call(at, "optional.of", vec![mapped]) } else { mapped };
    let none = Expr::call(at, "optional.none", Vec::new());
    let has_value = call_of(at, target(), "hasValue", Vec::new());
    let result = Expr::call(at, operator::CONDITIONAL, vec![has_value, some, none]);
    Ok(with_name(at, REPEATED, used.target, result))
}

fn sort_by(used: MacroCall) -> Expanded {
    const INPUT: &str = "@__sortBy_input__";
    let at = used.at;
    let target = used.target;
    if matches!(target.kind, ExprKind::Literal(_) | ExprKind::Map(_) | ExprKind::Object { .. }) {
        let text = "sortBy can only be applied to a list, identifier, comprehension, call or select expression";
        return Err(MacroError::new(&target, text));
    }
    let input = || Expr::ident(at, INPUT);
    let keys = map(MacroCall { at, target: input(), args: used.args })?;
    let sorted = call_of(at, input(), "@sortByAssociatedKeys", vec![keys]);
    Ok(with_name(at, INPUT, target, sorted))
}
