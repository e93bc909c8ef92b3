//! Node selectors of pods and volumes: a list of terms, one of which must match. A term matches if all its conditions
//! hold.

use serde_json::Value;

use crate::labels::{LabelSelector, Operator, Requirement};

/// The only field of a node that selectors support.
const NAME: &str = "metadata.name";

/// A `v1` `NodeSelector`. Without terms it matches nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSelector(Box<[NodeTerm]>);

/// Conditions for labels and fields. An empty term matches nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeTerm {
    labels: LabelSelector,
    fields: LabelSelector,
}

impl NodeSelector {
    pub fn new(terms: impl IntoIterator<Item = NodeTerm>) -> Self {
        Self(terms.into_iter().collect())
    }

    /// Reads the JSON form.
    pub fn from_value(selector: &Value) -> Self {
        let terms = selector.get("nodeSelectorTerms").and_then(Value::as_array).into_iter().flatten();
        let requirements = |term: &Value, list: &str| -> Vec<Requirement> {
            let items = term.get(list).and_then(Value::as_array).into_iter().flatten();
            items.map(requirement_from_value).collect()
        };
        Self::new(
            terms.map(|term| NodeTerm::new(requirements(term, "matchExpressions"), requirements(term, "matchFields"))),
        )
    }

    /// `label` returns a label of the node.
    pub fn matches<'a>(&self, name: &'a str, label: &impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().any(|term| term.matches(name, label))
    }

    /// The only value that every term allows for this label, if there is one.
    pub fn only_value(&self, key: &str) -> Option<&str> {
        let mut values = self.0.iter().map(|term| {
            let asked = term.labels.requirements().iter().find(|r| r.key == key && r.operator == Operator::In);
            asked.and_then(|r| if let [value] = r.values.as_slice() { Some(value.as_str()) } else { None })
        });
        let first = values.next()??;
        values.all(|value| value == Some(first)).then_some(first)
    }
}

impl NodeTerm {
    pub fn new(labels: Vec<Requirement>, fields: Vec<Requirement>) -> Self {
        match labels.is_empty() && fields.is_empty() {
            true => Self { labels: LabelSelector::nothing(), fields: LabelSelector::nothing() },
            false => Self { labels: LabelSelector::new(labels), fields: LabelSelector::new(fields) },
        }
    }

    pub fn matches<'a>(&self, name: &'a str, label: &impl Fn(&str) -> Option<&'a str>) -> bool {
        self.labels.matches(label) && self.fields.matches(&|field| (field == NAME).then_some(name))
    }
}

/// A condition in the API's notation, which the server has checked. One with an unknown operator never holds.
pub fn requirement(key: &str, operator: &str, values: impl IntoIterator<Item = String>) -> Requirement {
    let known = match operator {
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        "Gt" => Operator::GreaterThan,
        "Lt" => Operator::LessThan,
        _ => Operator::In,
    };
    let values = if known == Operator::In && operator != "In" { Vec::new() } else { values.into_iter().collect() };
    Requirement { key: key.to_owned(), operator: known, values }
}

fn requirement_from_value(value: &Value) -> Requirement {
    let text = |field: &str| value.get(field).and_then(Value::as_str).unwrap_or_default();
    let values = value.get("values").and_then(Value::as_array).into_iter().flatten();
    requirement(text("key"), text("operator"), values.filter_map(Value::as_str).map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn any_term_of_which_all_holds() {
        let labels = [("zone", "a"), ("cores", "8")];
        let label = |key: &str| labels.iter().find(|(k, _)| *k == key).map(|(_, value)| *value);
        let zone = |operator: &str, values: &[&str]| json!({"key": "zone", "operator": operator, "values": values});
        let cores = |operator: &str, value: &str| json!({"key": "cores", "operator": operator, "values": [value]});
        let named = |name: &str| json!({"key": "metadata.name", "operator": "In", "values": [name]});
        let cases = [
            (json!([{"matchExpressions": [zone("In", &["a", "b"])]}]), true),
            (json!([{"matchExpressions": [zone("NotIn", &["a"])]}]), false),
            (json!([{"matchExpressions": [zone("Huh", &["a"])]}]), false),
            (json!([{"matchExpressions": [{"key": "disk", "operator": "NotIn", "values": ["a"]}]}]), true),
            (
                json!([{"matchExpressions": [{"key": "disk", "operator": "Exists"}]}, {"matchExpressions": [zone("Exists", &[])]}]),
                true,
            ),
            (json!([{"matchExpressions": [cores("Gt", "4"), zone("In", &["a"])]}]), true),
            (json!([{"matchExpressions": [cores("Lt", "4")]}]), false),
            (json!([{"matchExpressions": [zone("Gt", &["4"])]}]), false),
            (json!([{"matchFields": [named("n1")]}]), true),
            (json!([{"matchFields": [named("n2")], "matchExpressions": [zone("In", &["a"])]}]), false),
            (json!([{}]), false),
            (json!([]), false),
        ];
        for (terms, expected) in cases {
            let selector = NodeSelector::from_value(&json!({"nodeSelectorTerms": terms}));
            assert_eq!(selector.matches("n1", &label), expected, "{terms}");
        }
    }

    #[test]
    fn a_host_may_be_all_that_is_asked_for() {
        let host = |values: &[&str]| json!({"matchExpressions": [{"key": "host", "operator": "In", "values": values}]});
        for (terms, expected) in [
            (json!([host(&["a"])]), Some("a")),
            (json!([host(&["a"]), host(&["a"])]), Some("a")),
            (json!([host(&["a"]), host(&["b"])]), None),
            (json!([host(&["a", "b"])]), None),
            (json!([{"matchExpressions": [{"key": "host", "operator": "NotIn", "values": ["a"]}]}]), None),
            (json!([]), None),
        ] {
            let selector = NodeSelector::from_value(&json!({"nodeSelectorTerms": terms}));
            assert_eq!(selector.only_value("host"), expected, "{terms}");
        }
    }
}
