//! The table of other programs' settings, `settings.tsv`: one row for each, with the rule for it.

use std::sync::LazyLock;

pub const K3S: &str = "k3s";
pub const KUBELET: &str = "kubelet";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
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
}

#[derive(Debug)]
pub struct Row {
    pub component: &'static str,
    /// Empty if only a KubeletConfiguration has the setting.
    pub name: &'static str,
    /// On the command line, it needs no value.
    pub is_switch: bool,
    /// Its path in a KubeletConfiguration; may be empty.
    pub field: &'static str,
    pub rule: Rule,
    /// The reason or the alternative.
    pub text: &'static str,
}

/// A test checks that every line is a row.
pub static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| lines().filter_map(row).collect());

pub fn lines() -> impl Iterator<Item = &'static str> {
    include_str!("settings.tsv").lines().filter(|line| !line.starts_with('#'))
}

fn row(line: &'static str) -> Option<Row> {
    let cells: Vec<&str> = line.split('\t').map(|cell| if cell == "-" { "" } else { cell }).collect();
    let [component, marked, field, rule, argument, text] = cells[..] else { return None };
    let name = marked.trim_end_matches('?');
    let rule = match rule {
        "same" => Rule::Flag(name),
        "flag" => Rule::Flag(argument),
        "part" => Rule::Part(argument),
        "only" => Rule::Only(argument),
        "none" => Rule::NoMeaning,
        "refuse" => Rule::Refuse,
        "arguments" => Rule::Arguments(argument),
        "file" => Rule::File,
        "folder" => Rule::Directory,
        "disable" => Rule::Disable,
        "backend" => Rule::Backend,
        "debug" => Rule::Debug,
        "verbosity" => Rule::Verbosity,
        "ciphers" => Rule::Ciphers,
        _ => return None,
    };
    Some(Row { component, name, is_switch: marked != name, field, rule, text })
}

pub fn find(component: &str, name: &str) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.component == component && row.name == name && !name.is_empty())
}

/// The row of a setting of k3s that is not simply Coracle's flag of that name.
pub fn foreign(name: &str) -> Option<&'static Row> {
    find(K3S, name).filter(|row| row.rule != Rule::Flag(row.name))
}
