//! Reads the chains of other programs' tables in nftables that filter connections to the machine.
//! See `libnftables-json(5)`.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use apimachinery::json;
use component_base::programs::output;
use families::{Family, parse_range};
use ipnet::IpNet;
use serde::Deserialize;
use serde_json::Value;

use super::nftables::FIREWALLD;
use super::rules::{Action, Condition, InputFilter, Owner, Rule, Values, networks_between, protocol_named};

/// A larger set is a block list, whose copy would take long at each of its changes.
const ELEMENTS_MAX: usize = 4096;

/// The filters of `tables` for one family.
pub fn read(tables: &[String], family: Family) -> io::Result<Vec<InputFilter>> {
    let mut filters = Vec::new();
    if tables.is_empty() {
        return Ok(filters);
    }
    let chains = list(&["--terse", "list", "chains"])?;
    for table in tables {
        let is_entry = |chain: &&Value| {
            *table == format!("{} {}", text(&chain["family"]), text(&chain["table"]))
                && chain["type"] == "filter"
                && (chain["hook"] == "input" || chain["hook"] == "prerouting")
        };
        let entries = Vec::from_iter(of_kind(&chains, "chain").filter(is_entry));
        if entries.is_empty() {
            continue;
        }

        let objects = list(&["--terse", "list", "table", table])?;
        let chains = TableReader { family, sets: readable_sets(table, &objects)? }.chains(&objects);
        filters.extend(entries.into_iter().filter_map(|entry| {
            let filter = InputFilter {
                owner: if table == FIREWALLD { Owner::Firewalld } else { Owner::Nft(table.clone()) },
                entry: text(&entry["name"]).to_owned(),
                drops_by_default: entry["policy"] == "drop",
                is_before_routing: entry["hook"] == "prerouting",
                chains: chains.clone(),
            };
            filter.pruned()
        }));
    }
    Ok(filters)
}

/// The objects that nft prints for these arguments.
fn list(arguments: &[&str]) -> io::Result<Vec<Value>> {
    #[derive(Deserialize)]
    struct Listing {
        nftables: Vec<Value>,
    }
    let text = output("nft", &[&["--json"], arguments].concat())?;
    let listing = json::from_str::<Listing>(&text)
        .map_err(|error| io::Error::other(format!("`nft --json {}` prints no list: {error}", arguments.join(" "))))?;
    Ok(listing.nftables)
}

/// The elements of the table's sets and maps by their names, except those that are large or change without an event.
fn readable_sets(table: &str, objects: &[Value]) -> io::Result<BTreeMap<String, Vec<Value>>> {
    let mut sets = BTreeMap::new();
    for kind in ["set", "map"] {
        for set in of_kind(objects, kind) {
            if members(&set["flags"]).iter().any(|flag| flag == "dynamic" || flag == "timeout") {
                continue;
            }
            let name = text(&set["name"]);
            let listed = list(&["list", kind, table, name])?;
            let elements = of_kind(&listed, kind).find_map(|set| set.get("elem")).map_or_default(members);
            if elements.len() <= ELEMENTS_MAX {
                sets.insert(name.to_owned(), elements.iter().map(bare).cloned().collect());
            }
        }
    }
    Ok(sets)
}

fn of_kind<'a>(objects: &'a [Value], kind: &'a str) -> impl Iterator<Item = &'a Value> {
    objects.iter().filter_map(move |object| object.get(kind))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The members of a list or of a set without a name, or else the value itself.
fn members(value: &Value) -> &[Value] {
    let inner = value.get("set").unwrap_or(value);
    inner.as_array().map_or(std::slice::from_ref(inner), Vec::as_slice)
}

/// An element without its comment or counter.
fn bare(element: &Value) -> &Value {
    element.get("elem").map_or(element, |wrapped| &wrapped["val"])
}

struct TableReader {
    family: Family,
    /// The result of [`readable_sets`].
    sets: BTreeMap<String, Vec<Value>>,
}

impl TableReader {
    fn chains(&self, objects: &[Value]) -> BTreeMap<String, Vec<Rule>> {
        let mut chains = BTreeMap::<String, Vec<Rule>>::new();
        for rule in of_kind(objects, "rule") {
            chains.entry(text(&rule["chain"]).to_owned()).or_default().extend(self.rules(members(&rule["expr"])));
        }
        chains
    }

    /// A map of verdicts gives one rule for each of its entries, and a rule without a verdict gives none.
    fn rules(&self, statements: &[Value]) -> Vec<Rule> {
        let mut conditions = Vec::new();
        for statement in statements {
            if let Some(action) = action(statement) {
                return Vec::from_iter(Rule::new(conditions, action));
            }
            match statement
                .as_object()
                .and_then(|object| object.iter().next())
                .map(|(kind, body)| (kind.as_str(), body))
            {
                Some(("match", body)) => conditions.extend(self.comparison(body)),
                Some(("vmap", body)) => return self.rules_of_map(&conditions, body),
                Some(("queue", _)) => {
                    conditions.push(Condition::Unknown(false));
                    return Vec::from_iter(Rule::new(conditions, Action::Accept));
                }
                Some(("limit", body)) if body["inv"] != true => {}
                Some(("set", body)) if body.get("stmt").is_none() => {}
                Some(("counter" | "log" | "mangle", _)) => {}
                _ => conditions.push(Condition::Unknown(false)),
            }
        }
        Vec::new()
    }

    fn rules_of_map(&self, conditions: &[Condition], map: &Value) -> Vec<Rule> {
        let Some(entries) = self.resolve(&map["data"]) else {
            return Vec::from_iter(Rule::new([conditions, &[Condition::Unknown(false)]].concat(), Action::Accept));
        };
        let rule = |entry: &Value| {
            let key = self.conditions(&map["key"], std::slice::from_ref(bare(&entry[0])), false);
            Rule::new([conditions, &key].concat(), action(&entry[1])?)
        };
        entries.iter().filter_map(rule).collect()
    }

    fn comparison(&self, comparison: &Value) -> Vec<Condition> {
        let left = &comparison["left"];
        let right = &comparison["right"];
        let is_negated = comparison["op"] == "!=";
        match (text(&comparison["op"]), self.resolve(right)) {
            ("==" | "!=" | "in", Some(values)) => self.conditions(left, &values, is_negated),
            // A list that Coracle cannot read counts as empty, so a rule for all who are not on it holds for everybody.
            ("==" | "!=" | "in", None) => self.with_header(left, Condition::Unknown(is_negated)),
            (operator @ ("<" | "<=" | ">" | ">="), _) if left["payload"]["field"] == "dport" => {
                let ports = port(right).and_then(|bound| ports_beyond(operator, bound));
                self.with_header(left, Condition::of(Values::Ports(Vec::from_iter(ports)), false))
            }
            _ => vec![Condition::Unknown(false)],
        }
    }

    /// The elements of a value. Returns `None` for a named set that is large, or that changes without an event.
    fn resolve(&self, value: &Value) -> Option<Vec<Value>> {
        match text(value).strip_prefix('@') {
            Some(name) => self.sets.get(name).cloned(),
            None => Some(members(value).iter().map(bare).cloned().collect()),
        }
    }

    fn conditions(&self, left: &Value, values: &[Value], is_negated: bool) -> Vec<Condition> {
        self.with_header(left, self.condition(left, values, is_negated).unwrap_or(Condition::Unknown(false)))
    }

    /// A test of a header's field holds only for packets that have this header.
    fn with_header(&self, left: &Value, condition: Condition) -> Vec<Condition> {
        let header = match text(&left["payload"]["protocol"]) {
            "" | "th" | "ether" => Condition::Constant(true),
            ip @ ("ip" | "ip6") => Condition::Constant(ip == nft::prefix(self.family)),
            other => Condition::of(Values::Protocols(Vec::from_iter(protocol_named(other))), false),
        };
        vec![header, condition]
    }

    fn condition(&self, left: &Value, values: &[Value], is_negated: bool) -> Option<Condition> {
        let holds_for = |names: &[&str]| {
            Some(Condition::Constant(values.iter().any(|value| names.contains(&text(value))) != is_negated))
        };
        // A test of flags may have a mask.
        let (kind, body) = left.get("&").map_or(left, |operands| &operands[0]).as_object()?.iter().next()?;
        let field = text(body.get("field").or(body.get("key")).unwrap_or(&body["result"]));
        let values = match (kind.as_str(), field) {
            ("payload", "flags") => return holds_for(&["syn"]).filter(|_| values.len() == 1),
            ("ct", "state") if left.get("&").is_none() => return holds_for(&["new"]),
            _ if left.get("&").is_some() => return None,
            ("payload", "dport") => Values::Ports(values.iter().map(ports).collect::<Option<_>>()?),
            ("payload", "saddr") => Values::Sources(networks(values)?),
            ("payload", "daddr") => Values::Destinations(networks(values)?),
            ("payload", "protocol" | "nexthdr") | ("meta", "l4proto") => {
                let name = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                Values::Protocols(values.iter().filter_map(|value| protocol_named(&name(value))).collect())
            }
            ("meta", "iif" | "iifname") => {
                Values::Interfaces(values.iter().map(|name| name.as_str().map(str::to_owned)).collect::<Option<_>>()?)
            }
            ("meta", "nfproto" | "protocol") if self.family == Family::V4 => return holds_for(&["ip", "ipv4"]),
            ("meta", "nfproto" | "protocol") => return holds_for(&["ip6", "ipv6"]),
            ("meta", "pkttype") => return holds_for(&["host", "unicast"]),
            ("ct", "status") if values == ["dnat"] => return Some(Condition::Constant(is_negated)),
            ("fib", "type") if members(&body["flags"]).iter().any(|flag| flag == "daddr") => {
                return holds_for(&["local"]);
            }
            _ => return None,
        };
        Some(Condition::of(values, is_negated))
    }
}

fn action(statement: &Value) -> Option<Action> {
    let (kind, body) = statement.as_object()?.iter().next()?;
    match kind.as_str() {
        "accept" => Some(Action::Accept),
        "drop" | "reject" => Some(Action::Drop),
        "return" => Some(Action::Return),
        "jump" => Some(Action::Jump(text(&body["target"]).to_owned())),
        "goto" => Some(Action::Goto(text(&body["target"]).to_owned())),
        _ => None,
    }
}

fn port(value: &Value) -> Option<u16> {
    value.as_u64()?.try_into().ok()
}

fn ports(value: &Value) -> Option<RangeInclusive<u16>> {
    let (first, last) = value.get("range").map_or((value, value), |range| (&range[0], &range[1]));
    Some(port(first)?..=port(last)?)
}

/// Returns `None` if there is no such port.
fn ports_beyond(operator: &str, bound: u16) -> Option<RangeInclusive<u16>> {
    match operator {
        "<" => Some(0..=bound.checked_sub(1)?),
        "<=" => Some(0..=bound),
        ">" => Some(bound.checked_add(1)?..=u16::MAX),
        _ => Some(bound..=u16::MAX),
    }
}

fn networks(values: &[Value]) -> Option<Vec<IpNet>> {
    let mut all = Vec::new();
    for value in values {
        match (value.get("prefix"), value.get("range")) {
            (Some(prefix), _) => all.push(parse_range(&format!("{}/{}", text(&prefix["addr"]), prefix["len"]))?),
            (_, Some(range)) => all.extend(networks_between(text(&range[0]), text(&range[1]))?),
            _ => all.push(parse_range(text(value))?),
        }
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_list_that_nft_cannot_print_is_not_taken_for_an_empty_one() {
        let declared = [serde_json::json!({"set": {"name": "blocked"}})];
        let error = readable_sets("inet no-such-table", &declared).unwrap_err();
        assert!(error.to_string().contains("list set inet no-such-table blocked"), "{error}");
    }
}
