//! Checks calls of `format` whose text and values are both literals in the expression: the values must match the
//! clauses.

use super::TypeInfoTable;
use crate::ast::{Expr, ExprKind, ListElement, Literal, MapEntry};
use crate::issue::Issues;
use crate::library::format::{self, FormatClause};
use crate::types::Type;

pub fn check(expr: &Expr, notes: &mut TypeInfoTable, issues: &mut Issues) {
    if let ExprKind::Call { target: Some(target), function, args } = &expr.kind
        && function == "format"
        && let ExprKind::Literal(Literal::String(text)) = &target.kind
        && let [Expr { kind: ExprKind::List(values), .. }] = &args[..]
        && let Err((at, why)) = fits(text, values, notes)
    {
        issues.report(at.unwrap_or(expr.at), why);
    }
    expr.each_part(&mut |part| check(part, notes, issues));
}

/// The position of an error, unless it concerns the whole call, and the message.
type Fault = (Option<usize>, String);

fn fits(text: &str, values: &[ListElement], notes: &mut TypeInfoTable) -> Result<(), Fault> {
    let mut rest = text;
    let mut used = 0;
    while let Some(start) = rest.find('%') {
        rest = &rest[start + 1..];
        if let Some(after) = rest.strip_prefix('%') {
            rest = after;
            continue;
        }
        let whole = |why: String| (None, why);
        if rest.is_empty() {
            return Err(whole(format::UNFINISHED.to_owned()));
        }
        let value = values.get(used).ok_or_else(|| whole(format!("index {used} out of range")))?;
        used += 1;
        let clause = FormatClause::read(rest).map_err(|why| whole(why.to_string()))?;
        if let Err(at) = takes(clause.letter, &value.value, notes) {
            let given = notes.type_of(at).runtime_name();
            return Err((Some(at.at), format::misfit(clause.letter, &given)));
        }
        rest = clause.after;
    }
    if values.len() > used {
        let count = values.len();
        return Err((None, format!("too many arguments supplied to string.format (expected {used}, got {count})")));
    }
    Ok(())
}

/// Checks whether a clause can format a value, or returns the part that it cannot.
fn takes<'e>(letter: char, value: &'e Expr, notes: &mut TypeInfoTable) -> Result<(), &'e Expr> {
    let of = notes.type_of(value);
    let is_number = matches!(of, Type::Int | Type::Uint);
    let fits = match letter {
        'd' | 'o' => is_number,
        'b' => is_number || of == Type::Bool,
        'x' | 'X' => is_number || matches!(of, Type::String | Type::Bytes),
        // Texts can represent values that are not numbers.
        'f' | 'e' => matches!(of, Type::Double | Type::String),
        _ => !matches!(of, Type::Optional(_) | Type::Opaque(_) | Type::Object(_)),
    };
    if !fits && !of.is_dyn() {
        return Err(value);
    }
    match &value.kind {
        ExprKind::List(elements) => {
            elements.iter().try_for_each(|ListElement { value, .. }| takes(letter, value, notes))
        }
        ExprKind::Map(entries) => entries.iter().try_for_each(|MapEntry { key, value, .. }| {
            takes(letter, key, notes)?;
            takes(letter, value, notes)
        }),
        _ => Ok(()),
    }
}
