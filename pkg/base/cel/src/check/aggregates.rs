//! Checks the lists and maps in an expression: upstream accepts new expressions only if all parts of each have the same
//! type.

use super::TypeInfoTable;
use crate::ast::{Expr, ExprKind, ListElement};
use crate::issue::Issues;
use crate::types::Type;

pub fn check(expr: &Expr, notes: &mut TypeInfoTable, issues: &mut Issues) {
    match &expr.kind {
        // Values to be formatted may have different types.
        ExprKind::Call { function, .. } if function == "format" => return,
        ExprKind::List(elements) => {
            let mut first = None;
            for ListElement { optional, value } in elements {
                // One error is enough; the other parts would lead to the same.
                if !is_like(&mut first, value, *optional, notes, issues) {
                    break;
                }
            }
        }
        ExprKind::Map(entries) => {
            let mut key = None;
            let mut value = None;
            for entry in entries {
                is_like(&mut key, &entry.key, false, notes, issues);
                is_like(&mut value, &entry.value, entry.optional, notes, issues);
            }
        }
        _ => {}
    }
    expr.each_part(&mut |part| check(part, notes, issues));
}

/// Whether a part has the same type as the first one; reports an error if not.
fn is_like(
    first: &mut Option<Type>,
    part: &Expr,
    optional: bool,
    notes: &mut TypeInfoTable,
    issues: &mut Issues,
) -> bool {
    let found = match notes.type_of(part) {
        Type::Optional(value) if optional => value.as_ref().clone(),
        found => found,
    };
    let first = first.get_or_insert_with(|| found.clone());
    let is_like = *first == found;
    if !is_like {
        issues.report(part.at, format!("expected type '{first}' but found '{found}'"));
    }
    is_like
}
