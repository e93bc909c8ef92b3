//! k3d's node filters, such as `server:0`, `agent:1-2`, `agent[*]` or `loadbalancer`.
//! See <https://k3d.io/stable/design/concepts/#nodefilters>.

use crate::description::{NodeDescription, NodeRole};
use crate::field::FileField;

/// The nodes that the filters choose. Without filters, these are all.
pub(super) fn chosen<'a>(filters: &FileField<'_>, nodes: &'a mut [NodeDescription]) -> Vec<&'a mut NodeDescription> {
    let texts = filters.texts();
    for text in &texts {
        match nodes.iter().map(|node| matches(text, node)).collect::<Option<Vec<bool>>>() {
            None => filters.refuse(format!("{text} is no filter such as server:0, agent:* or all")),
            Some(found) if !found.contains(&true) && !text.contains('*') => {
                filters.note(format!("{text} matches no node"))
            }
            Some(_) => {}
        }
    }
    nodes
        .iter_mut()
        .filter(|node| texts.is_empty() || texts.iter().any(|text| matches(text, node) == Some(true)))
        .collect()
}

/// A port of k3d's load balancer leads to all nodes.
pub(super) fn leads_to_all(filters: &FileField<'_>) -> bool {
    !filters.is_set() || filters.texts().iter().any(|text| text.starts_with("loadbalancer") || text == "all")
}

/// `None` if the filter is malformed.
fn matches(filter: &str, node: &NodeDescription) -> Option<bool> {
    let filter = filter.trim_end_matches(":direct").trim_end_matches(":proxy").trim_end_matches(']');
    let (group, subset) = filter.split_once([':', '[']).unwrap_or((filter, "*"));
    let role = match group {
        "all" => return Some(true),
        "loadbalancer" => return Some(false),
        "server" | "servers" => NodeRole::Server,
        "agent" | "agents" => NodeRole::Agent,
        _ => return None,
    };

    let bound = |text: &str, default: u8| if ["", "*"].contains(&text) { Some(default) } else { text.parse().ok() };
    let mut is_among = false;
    for part in subset.split(',') {
        let (first, last) = part.split_once(['-', ':']).unwrap_or((part, part));
        is_among |= (bound(first, 0)?..=bound(last, u8::MAX)?).contains(&(node.number - 1));
    }
    Some(is_among && node.role == role)
}
