//! Checks literals that are used as durations, times and regular expressions. Only definite errors are reported.

use apimachinery::duration::parse_go_duration;

use crate::ast::{Expr, ExprKind, Literal};
use crate::issue::Issues;
use crate::pattern::fault;
use crate::value::Instant;

type Rule = fn(&str) -> bool;

/// Functions whose first argument is such a text, and the check for it.
const RULES: &[(&str, Rule)] = &[
    ("duration", |text| parse_go_duration(text).is_some()),
    ("timestamp", |text| Instant::parse(text).is_some()),
    ("matches", |text| fault(text).is_none()),
];

pub fn check(expr: &Expr, issues: &mut Issues) {
    if let ExprKind::Call { target, function, args } = &expr.kind
        && let Some((name, rule)) = RULES.iter().find(|(name, _)| name == function)
        && (target.is_some() || *name != "matches")
        && let [Expr { at, kind: ExprKind::Literal(Literal::String(text)), .. }, ..] = &args[..]
        && !rule(text)
    {
        issues.report(*at, format!("invalid {name} argument"));
    }
    // A literal number is not accepted as a duration, although a computed one is.
    if let ExprKind::Call { target: None, function, args } = &expr.kind
        && let [Expr { at, kind: ExprKind::Literal(Literal::Int(seconds)), .. }] = &args[..]
        && (function == "duration" || (function == "timestamp" && Instant::of_seconds(*seconds).is_none()))
    {
        issues.report(*at, format!("invalid {function} argument"));
    }
    expr.each_part(&mut |part| check(part, issues));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_times_are_told_from_others() {
        for good in ["0", "1s", "-1.5h", "+1h30m2.5s", ".5s", "10µs", "2540400h", "1ns"] {
            assert!(parse_go_duration(good).is_some(), "{good}");
        }
        for wrong in ["", "-", "1", "1d", "s", "1 s", "1s ", "1.2.3s", "9999999h", "1x2s"] {
            assert!(parse_go_duration(wrong).is_none(), "{wrong}");
        }
        for good in ["2023-06-14T10:00:00Z", "2024-02-29T23:59:59.999999999+01:00", "0001-01-01T00:00:00-00:00"] {
            assert!(Instant::parse(good).is_some(), "{good}");
        }
        for wrong in
            ["", "2023-06-14", "2023-06-14T10:00:00", "2023-02-29T00:00:00Z", "2023-13-01T00:00:00Z", "aT:Z", "T"]
        {
            assert!(Instant::parse(wrong).is_none(), "{wrong}");
        }
    }
}
