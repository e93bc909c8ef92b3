//! The table of other programs' settings, `settings.tsv`: one row for each, with the rule for it.

use std::sync::LazyLock;

pub const K3S: &str = "k3s";
pub const KUBELET: &str = "kubelet";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum K3sFlagRule {
    /// It is this flag of Coracle.
    Flag(&'static str),
    /// It turns this part off on all nodes.
    Part(&'static str),
    /// Coracle always behaves as with these values, separated by `|`. It refuses others.
    Only(&'static str),
    NoMeaning,
    Refuse,
    /// Its values are flags of this component.
    Arguments(&'static str),
    /// It names a KubeletConfiguration file, or a directory of them.
    File,
    Directory,
    Disable,
    Backend,
    Debug,
    Verbosity,
    Ciphers,
    /// It may ask for the [`GateState`] that a gate has.
    Gates,
}

#[derive(Debug)]
pub struct K3sFlagRow {
    pub component: &'static str,
    /// Empty if only a KubeletConfiguration has the setting.
    pub name: &'static str,
    /// On the command line, it needs no value.
    pub is_switch: bool,
    /// Its path in a KubeletConfiguration; may be empty.
    pub field: &'static str,
    pub rule: K3sFlagRule,
    /// The reason or the alternative.
    pub text: &'static str,
}

/// A test checks that every line is a row.
pub static ROWS: LazyLock<Vec<K3sFlagRow>> = LazyLock::new(|| lines().filter_map(row).collect());

pub fn lines() -> impl Iterator<Item = &'static str> {
    include_str!("settings.tsv").lines().filter(|line| !line.starts_with('#'))
}

/// The state of a feature gate of Kubernetes in Coracle. `gates.txt` has a paragraph for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateState {
    On,
    Off,
    /// It concerns only the inside of Kubernetes' own programs, or Windows.
    Internal,
}

impl GateState {
    pub fn of(gate: &str) -> Option<Self> {
        [Self::On, Self::Off, Self::Internal].into_iter().find(|state| state.gates().any(|known| known == gate))
    }

    pub fn gates(self) -> impl Iterator<Item = &'static str> {
        let title = format!("{self:?}:");
        let mut paragraphs = include_str!("gates.txt").split("\n\n");
        paragraphs.find_map(|paragraph| paragraph.strip_prefix(&title)).unwrap_or_default().split_whitespace()
    }
}

fn row(line: &'static str) -> Option<K3sFlagRow> {
    let cells: Vec<&str> = line.split('\t').map(|cell| if cell == "-" { "" } else { cell }).collect();
    let [component, marked, field, rule, argument, text] = cells[..] else { return None };
    let name = marked.trim_end_matches('?');
    let rule = match rule {
        "same" => K3sFlagRule::Flag(name),
        "flag" => K3sFlagRule::Flag(argument),
        "part" => K3sFlagRule::Part(argument),
        "only" => K3sFlagRule::Only(argument),
        "none" => K3sFlagRule::NoMeaning,
        "refuse" => K3sFlagRule::Refuse,
        "arguments" => K3sFlagRule::Arguments(argument),
        "file" => K3sFlagRule::File,
        "folder" => K3sFlagRule::Directory,
        "disable" => K3sFlagRule::Disable,
        "backend" => K3sFlagRule::Backend,
        "debug" => K3sFlagRule::Debug,
        "verbosity" => K3sFlagRule::Verbosity,
        "ciphers" => K3sFlagRule::Ciphers,
        "gates" => K3sFlagRule::Gates,
        _ => return None,
    };
    Some(K3sFlagRow { component, name, is_switch: marked != name, field, rule, text })
}

pub fn find(component: &str, name: &str) -> Option<&'static K3sFlagRow> {
    ROWS.iter().find(|row| row.component == component && row.name == name && !name.is_empty())
}

/// The row of a setting of k3s that is not simply Coracle's flag of that name.
pub fn foreign(name: &str) -> Option<&'static K3sFlagRow> {
    find(K3S, name).filter(|row| row.rule != K3sFlagRule::Flag(row.name))
}
