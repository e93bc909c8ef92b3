//! Paths to values, as in `kubectl --output=jsonpath` and in the columns of custom resources: fields, indices, slices,
//! wildcards, unions, filters with comparisons, and `..` for any depth. Follows `k8s.io/client-go/util/jsonpath`.

use std::cell::Cell;

use serde_json::Value;

/// Why a text is not a path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonPathError {
    #[error("unterminated array in {0:?}")]
    Unterminated(String),
    #[error("unexpected {rest:?} in {path:?}")]
    Unexpected { rest: String, path: String },
    #[error("invalid array index {0}")]
    Index(String),
    #[error("the step of a slice must be positive")]
    Step,
    #[error("unrecognized literal {0}")]
    Literal(String),
    #[error("a filter begins with @: {0}")]
    Filter(String),
    #[error("a path may have {LENGTH_MAX} bytes, and {NESTING_MAX} filters within each other")]
    TooLarge,
}

/// A parsed path.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath(Vec<JsonPathStep>);

#[derive(Clone, Debug, PartialEq)]
enum JsonPathStep {
    Field(String),
    /// Negative indices count from the end.
    Index(i64),
    /// `[start:end:step]`, without the item at the end.
    Slice(Option<i64>, Option<i64>, usize),
    /// All items, or all values of a map.
    All,
    /// The value itself and everything in it that has values.
    Descend,
    /// The results of one step after the other.
    AnyOf(Vec<JsonPathStep>),
    /// Items where the value at a path exists, or compares to a literal.
    Where(JsonPath, Option<(FilterComparison, Value)>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum FilterComparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

const COMPARISONS: [(&str, FilterComparison); 6] = [
    ("==", FilterComparison::Equal),
    ("!=", FilterComparison::NotEqual),
    ("<=", FilterComparison::LessOrEqual),
    (">=", FilterComparison::GreaterOrEqual),
    ("<", FilterComparison::Less),
    (">", FilterComparison::Greater),
];

/// Stops after this many values, because most callers want one.
const VALUES_MAX: usize = 10_000;
const LENGTH_MAX: usize = 4096;
const NESTING_MAX: usize = 8;
/// The values that one search may visit. Each `..` and each filter multiplies them.
const VISITS_MAX: usize = 200_000;

/// The visits that are left. A search without any finds nothing more.
struct VisitBudget(Cell<usize>);

impl VisitBudget {
    fn spend(&self, count: usize) -> bool {
        self.0.set(self.0.get().saturating_sub(count));
        self.0.get() > 0
    }
}

impl JsonPath {
    /// Parses paths such as `.spec.list[?(@.type=="x")].value`. A leading `$` or `@` means the same as none.
    pub fn parse(text: &str) -> Result<Self, JsonPathError> {
        Self::parse_within(text, 0)
    }

    /// `filters` is the number of filters around the text.
    fn parse_within(text: &str, filters: usize) -> Result<Self, JsonPathError> {
        if text.len() > LENGTH_MAX || filters > NESTING_MAX {
            return Err(JsonPathError::TooLarge);
        }
        let mut steps = Vec::new();
        let mut rest = text.trim();
        rest = rest.strip_prefix(['$', '@']).unwrap_or(rest);
        while !rest.is_empty() {
            let (step, after) = if let Some(after) = rest.strip_prefix("..") {
                (Some(JsonPathStep::Descend), after)
            } else if let Some(inner) = rest.strip_prefix('[') {
                let end = closing(inner).ok_or_else(|| JsonPathError::Unterminated(text.to_owned()))?;
                (Some(brackets(inner[..end].trim(), filters)?), &inner[end + 1..])
            } else {
                field(rest.strip_prefix('.').unwrap_or(rest))
            };
            if after.len() == rest.len() {
                return Err(JsonPathError::Unexpected { rest: rest.to_owned(), path: text.to_owned() });
            }
            steps.extend(step);
            rest = after;
        }
        Ok(Self(steps))
    }

    /// The first value at the path.
    pub fn find<'v>(&self, root: &'v Value) -> Option<&'v Value> {
        self.find_all(root).first().copied()
    }

    /// The values at the path, in Kubernetes' order.
    pub fn find_all<'v>(&self, root: &'v Value) -> Vec<&'v Value> {
        self.search(root, &VisitBudget(Cell::new(VISITS_MAX)))
    }

    fn search<'v>(&self, root: &'v Value, visits: &VisitBudget) -> Vec<&'v Value> {
        self.0.iter().fold(vec![root], |values, step| step.of_all(&values, visits))
    }
}

/// Splits off the name before the next dot or bracket; `\.` is a dot in the name.
fn field(text: &str) -> (Option<JsonPathStep>, &str) {
    let mut name = String::new();
    let mut escaped = false;
    let mut end = text.len();
    for (at, c) in text.char_indices() {
        match c {
            '\\' if !escaped => {
                escaped = true;
                continue;
            }
            '.' | '[' if !escaped => {
                end = at;
                break;
            }
            _ => name.push(c),
        }
        escaped = false;
    }
    let step = match name.as_str() {
        "" => None,
        "*" => Some(JsonPathStep::All),
        _ => Some(JsonPathStep::Field(name)),
    };
    (step, &text[end..])
}

/// The end of the bracket that was opened before `text`, ignoring brackets in quotes.
fn closing(text: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, c) in unquoted(text) {
        match c {
            '[' => depth += 1,
            ']' if depth == 0 => return Some(at),
            ']' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// The characters outside quotes, with their positions.
fn unquoted(text: &str) -> impl Iterator<Item = (usize, char)> {
    let mut quote = None;
    let mut escaped = false;
    text.char_indices().filter(move |(_, c)| {
        match (*c, quote) {
            _ if escaped => escaped = false,
            ('\\', Some(_)) => escaped = true,
            (c, Some(open)) if c == open => quote = None,
            (_, Some(_)) => {}
            ('\'' | '"', None) => quote = Some(*c),
            (_, None) => return true,
        }
        false
    })
}

fn brackets(inner: &str, filters: usize) -> Result<JsonPathStep, JsonPathError> {
    if let Some(filter) = inner.strip_prefix("?(").and_then(|rest| rest.strip_suffix(')')) {
        return filter_of(filter, filters);
    }
    let commas = unquoted(inner).filter(|(_, c)| *c == ',').map(|(at, _)| at);
    let mut steps = Vec::new();
    let mut start = 0;
    for end in commas.chain([inner.len()]) {
        steps.push(choice(inner[start..end].trim())?);
        start = end + 1;
    }
    Ok(if steps.len() == 1 { steps.remove(0) } else { JsonPathStep::AnyOf(steps) })
}

/// One of the parts between commas.
fn choice(text: &str) -> Result<JsonPathStep, JsonPathError> {
    if text == "*" {
        return Ok(JsonPathStep::All);
    }
    if let Some(name) = quoted(text) {
        return Ok(JsonPathStep::Field(name));
    }
    let wrong = || JsonPathError::Index(text.to_owned());
    if !text.contains(':') {
        return text.parse().map(JsonPathStep::Index).map_err(|_| wrong());
    }
    let mut bounds = [None; 3];
    for (at, bound) in text.split(':').enumerate() {
        let place = bounds.get_mut(at).ok_or_else(wrong)?;
        if !bound.is_empty() {
            *place = Some(bound.parse().map_err(|_| wrong())?);
        }
    }
    let [start, end, step] = bounds;
    let step = usize::try_from(step.unwrap_or(1)).ok().filter(|step| *step > 0);
    Ok(JsonPathStep::Slice(start, end, step.ok_or(JsonPathError::Step)?))
}

fn filter_of(text: &str, filters: usize) -> Result<JsonPathStep, JsonPathError> {
    let found = COMPARISONS.iter().filter_map(|(sign, comparison)| Some((text.find(sign)?, *sign, *comparison)));
    // At the same position, the longer operator comes first in the list and wins.
    let first = found.min_by_key(|(at, ..)| *at);
    let (path, compared) = match first {
        Some((at, sign, comparison)) => {
            let literal = text[at + sign.len()..].trim();
            let value = match quoted(literal) {
                Some(text) => text.into(),
                None => serde_json::from_str(literal).map_err(|_| JsonPathError::Literal(literal.to_owned()))?,
            };
            (&text[..at], Some((comparison, value)))
        }
        None => (text, None),
    };
    let path = path.trim().strip_prefix('@').ok_or_else(|| JsonPathError::Filter(text.to_owned()))?;
    Ok(JsonPathStep::Where(JsonPath::parse_within(path, filters + 1)?, compared))
}

fn quoted(text: &str) -> Option<String> {
    let quote = text.chars().next().filter(|c| matches!(c, '\'' | '"'))?;
    let inner = text.strip_prefix(quote)?.strip_suffix(quote)?;
    Some(inner.replace("\\'", "'").replace("\\\"", "\""))
}

impl JsonPathStep {
    fn of_all<'v>(&self, values: &[&'v Value], visits: &VisitBudget) -> Vec<&'v Value> {
        match self {
            Self::AnyOf(steps) => steps.iter().flat_map(|step| step.of_all(values, visits)).take(VALUES_MAX).collect(),
            step => {
                let found = values.iter().take_while(|_| visits.spend(1)).flat_map(|value| step.of(value, visits));
                found.take(VALUES_MAX).collect()
            }
        }
    }

    fn of<'v>(&self, value: &'v Value, visits: &VisitBudget) -> Vec<&'v Value> {
        match (self, value) {
            (Self::Field(name), Value::Object(map)) => map.get(name).into_iter().collect(),
            (Self::Index(index), Value::Array(items)) => {
                from_start(*index, items).and_then(|at| items.get(at)).into_iter().collect()
            }
            (Self::Slice(start, end, step), Value::Array(items)) => {
                let bound = |index: i64| from_start(index, items).unwrap_or(0).min(items.len());
                let start = start.map_or(0, bound);
                let end = end.map_or(items.len(), bound);
                items.get(start..end).unwrap_or_default().iter().step_by(*step).take(VALUES_MAX).collect()
            }
            (Self::Descend, value) => {
                let mut found = Vec::new();
                descend(value, &mut found, visits);
                found
            }
            (Self::All, Value::Array(items)) => items.iter().take(VALUES_MAX).collect(),
            (Self::All, Value::Object(map)) => map.values().take(VALUES_MAX).collect(),
            (Self::Where(path, compared), Value::Array(items)) => {
                let fits = |item: &&Value| match (path.search(item, visits).first(), compared) {
                    (Some(found), Some((comparison, wanted))) => comparison.holds(found, wanted),
                    (found, None) => found.is_some(),
                    (None, Some(_)) => false,
                };
                items.iter().take_while(|_| visits.spend(1 + path.0.len())).filter(fits).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// The position of an index that may count from the end; `None` before the first item.
fn from_start(index: i64, items: &[Value]) -> Option<usize> {
    let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
    usize::try_from(if index < 0 { length.saturating_add(index) } else { index }).ok()
}

fn descend<'v>(value: &'v Value, found: &mut Vec<&'v Value>, visits: &VisitBudget) {
    let below: Vec<&Value> = match value {
        Value::Array(items) => items.iter().collect(),
        Value::Object(map) => map.values().collect(),
        _ => return,
    };
    if !below.is_empty() && found.len() < VALUES_MAX && visits.spend(below.len()) {
        found.push(value);
        below.into_iter().for_each(|value| descend(value, found, visits));
    }
}

impl FilterComparison {
    fn holds(self, a: &Value, b: &Value) -> bool {
        let order = match (a, b) {
            (Value::Number(a), Value::Number(b)) => a.as_f64().partial_cmp(&b.as_f64()),
            (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
            _ => None,
        };
        match self {
            Self::Equal => a == b || order.is_some_and(std::cmp::Ordering::is_eq),
            Self::NotEqual => a != b && !order.is_some_and(std::cmp::Ordering::is_eq),
            Self::Less => order.is_some_and(std::cmp::Ordering::is_lt),
            Self::LessOrEqual => order.is_some_and(std::cmp::Ordering::is_le),
            Self::Greater => order.is_some_and(std::cmp::Ordering::is_gt),
            Self::GreaterOrEqual => order.is_some_and(std::cmp::Ordering::is_ge),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn typical_column_paths_work() {
        let object = json!({
            "metadata": { "labels": { "app.kubernetes.io/name": "web" } },
            "spec": { "hosts": ["a", "b"], "refs": [{ "name": "x", "port": 1 }, { "name": "y", "port": 22 }] },
            "status": { "conditions": [
                { "type": "Synced", "status": "False" }, { "type": "Ready", "status": "True", "reason": "it's" },
            ] },
        });
        for (path, want) in [
            (".spec.hosts[0]", Some(json!("a"))),
            ("spec.hosts[-1]", Some(json!("b"))),
            (".spec.hosts[7]", None),
            (".spec.hosts[*]", Some(json!("a"))),
            (".spec.refs[*].port", Some(json!(1))),
            (".spec.refs[?(@.port > 3)].name", Some(json!("y"))),
            (".spec.refs[?(@.port<=1)].name", Some(json!("x"))),
            (".spec.refs[?(@.port)].name", Some(json!("x"))),
            (r#".status.conditions[?(@.type=="Ready")].status"#, Some(json!("True"))),
            (".status.conditions[?(@.type == 'Ready')].reason", Some(json!("it's"))),
            (".status.conditions[?(@.type!='Synced')].status", Some(json!("True"))),
            (r".metadata.labels.app\.kubernetes\.io/name", Some(json!("web"))),
            (".metadata.labels['app.kubernetes.io/name']", Some(json!("web"))),
            (".status.none.deeper", None),
        ] {
            assert_eq!(JsonPath::parse(path).unwrap().find(&object), want.as_ref(), "{path}");
        }
        for wrong in [".a[", ".a[x]", ".a[?(b==1)]", ".a[?(@.b==x)]", ".a[1:2:0]", ".a[::-1]", ".a[::1:]", ".a[1,]"] {
            assert!(JsonPath::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn some_paths_lead_to_several_values() {
        let object = json!({
            "name": "top",
            "items": [{ "name": "a", "port": 1 }, { "name": "b", "port": 2 }, { "name": "c,d", "port": 3 }],
            "empty": {},
        });
        for (path, want) in [
            ("$.items[*].port", json!([1, 2, 3])),
            (".items[1:].port", json!([2, 3])),
            (".items[:-1].port", json!([1, 2])),
            (".items[::2].port", json!([1, 3])),
            (".items[2:1].port", json!([])),
            (".items[-9:9].port", json!([1, 2, 3])),
            (".items[2,0].port", json!([3, 1])),
            (".items[:2]['name', 'port']", json!(["a", "b", 1, 2])),
            (".items[?(@.name=='c,d')].port", json!([3])),
            ("..port", json!([1, 2, 3])),
            ("..name", json!(["top", "a", "b", "c,d"])),
            (".items..name", json!(["a", "b", "c,d"])),
            ("..[0].name", json!(["a"])),
            ("@", json!([object])),
        ] {
            assert_eq!(json!(JsonPath::parse(path).unwrap().find_all(&object)), want, "{path}");
        }
    }

    #[test]
    fn nesting_and_searches_have_limits() {
        let nested = |levels: usize| format!(".a{}{}", "[?(@.a".repeat(levels), ")]".repeat(levels));
        assert!(JsonPath::parse(&nested(NESTING_MAX)).is_ok());
        for levels in [NESTING_MAX + 1, 10_000] {
            assert_eq!(JsonPath::parse(&nested(levels)), Err(JsonPathError::TooLarge));
        }
        // Without a limit, this visits more than 10^15 values.
        let tree = (0..100).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
        let path = format!("{}.missing{}", "......[?(@".repeat(NESTING_MAX), ")]".repeat(NESTING_MAX));
        assert_eq!(JsonPath::parse(&path).unwrap().find(&tree), None);
    }
}
