//! Reads the chain INPUT of iptables.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use families::parse_range;

use super::iptables::IptablesFilter;
use super::rules::{Action, Condition, InputFilter, Owner, Rule, Values, networks_between, protocol_named};

/// Returns `None` if the chain closes nothing.
pub fn read(filter: &IptablesFilter) -> Option<InputFilter> {
    let mut chains = BTreeMap::<String, Vec<Rule>>::new();
    for line in &filter.lines {
        if let [verb, chain, words @ ..] = &line[..]
            && verb == "-A"
        {
            let words = Vec::from_iter(words.iter().map(String::as_str));
            chains.entry(chain.clone()).or_default().extend(rule(&words));
        }
    }
    // A disabled ufw leaves its chains behind, but empties them.
    let has_ufw = chains.keys().any(|chain| chain.starts_with("ufw") && chain.ends_with("-before-input"));
    let owner = if has_ufw { Owner::Ufw } else { Owner::Iptables(filter.program.clone()) };
    let drops_by_default = filter.drops_by_policy("INPUT");
    InputFilter { owner, entry: "INPUT".to_owned(), drops_by_default, is_before_routing: false, chains }.pruned()
}

/// A target that is neither a verdict nor a chain with rules, such as LOG, counts as an empty chain.
fn rule(mut words: &[&str]) -> Option<Rule> {
    let mut conditions = Vec::new();
    let action = loop {
        let is_negated = words.first() == Some(&"!");
        let (option, rest) = words[usize::from(is_negated)..].split_first()?;
        let is_value = |word: &&&str| !word.starts_with('-') && **word != "!";
        let count = if *option == "--comment" { 1 } else { rest.iter().take_while(is_value).count() };
        let values;
        (values, words) = rest.split_at_checked(count)?;
        match (*option, values) {
            ("-j", ["ACCEPT"]) => break Action::Accept,
            ("-j", ["DROP" | "REJECT"]) => break Action::Drop,
            ("-j", ["RETURN"]) => break Action::Return,
            ("-j", ["NFQUEUE"]) => {
                conditions.push(Condition::Unknown(false));
                break Action::Accept;
            }
            ("-j", [chain]) => break Action::Jump((*chain).to_owned()),
            ("-g", [chain]) => break Action::Goto((*chain).to_owned()),
            _ => conditions.push(condition(option, values, is_negated).unwrap_or(Condition::Unknown(false))),
        }
    };
    Rule::new(conditions, action)
}

fn condition(option: &str, values: &[&str], is_negated: bool) -> Option<Condition> {
    let constant = |holds: bool| Some(Condition::Constant(holds != is_negated));
    let values = match (option, values) {
        ("-p", [name]) => Values::Protocols(Vec::from_iter(protocol_named(name))),
        ("--dport" | "--dports", [list]) => Values::Ports(list.split(',').map(ports).collect::<Option<_>>()?),
        ("-s", [network]) => Values::Sources(vec![parse_range(network)?]),
        ("-d", [network]) => Values::Destinations(vec![parse_range(network)?]),
        ("--src-range", [range]) => {
            Values::Sources(range.split_once('-').and_then(|(first, last)| networks_between(first, last))?)
        }
        ("-i", [name]) => Values::Interfaces(vec![name.replace('+', "*")]),
        ("--state" | "--ctstate", [states]) => return constant(states.split(',').any(|state| state == "NEW")),
        ("--dst-type", [kinds]) => return constant(kinds.split(',').any(|kind| kind == "LOCAL")),
        ("--pkt-type", [kind]) => return constant(*kind == "unicast"),
        ("--tcp-flags", [mask, set]) => return constant(*set == if mask.contains("SYN") { "SYN" } else { "NONE" }),
        // A list that Coracle cannot read counts as empty, so a rule for all who are not on it holds for everybody.
        ("--match-set" | "--source-country" | "--mac-source", _) => return Some(Condition::Unknown(is_negated)),
        ("--hashlimit-above", _) => return None,
        // These only load a module, keep a record, or hold until a client exceeds a rate.
        ("-m" | "--comment" | "--limit" | "--limit-burst" | "--set" | "--name" | "--mask" | "--rsource", _) => {
            return constant(true);
        }
        _ if option.starts_with("--hashlimit") => return constant(true),
        _ => return None,
    };
    Some(Condition::of(values, is_negated))
}

fn ports(range: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = range.split_once(':').unwrap_or((range, range));
    Some(first.parse().ok()?..=last.parse().ok()?)
}
