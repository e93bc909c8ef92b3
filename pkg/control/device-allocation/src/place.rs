//! The nodes that can use a device.

use apimachinery::node_selector::NodeSelector;
use compact_str::CompactString;
use k8s_openapi::api::core::v1 as core;
use serde_json::json;

use crate::Node;

#[derive(Debug)]
pub enum NodeScope {
    Everywhere,
    Node(CompactString),
    Selected { selector: core::NodeSelector, compiled: NodeSelector },
}

impl NodeScope {
    /// `None` if nothing is specified.
    pub(crate) fn new(node: Option<&str>, selector: Option<core::NodeSelector>, is_everywhere: bool) -> Option<Self> {
        match (node, selector) {
            (Some(node), _) => Some(Self::Node(node.into())),
            (None, Some(selector)) => {
                let compiled = NodeSelector::from_value(&json!(selector));
                Some(Self::Selected { selector, compiled })
            }
            (None, None) => is_everywhere.then_some(Self::Everywhere),
        }
    }

    pub fn includes(&self, node: Node<'_>) -> bool {
        match self {
            Self::Everywhere => true,
            Self::Node(name) => name == node.name,
            Self::Selected { compiled, .. } => {
                compiled.matches(node.name, &|key: &str| node.labels.get(key).map(String::as_str))
            }
        }
    }
}
