//! The manual page `docs/reference/k3s-settings.md`: `introduction.txt`, and the table. `hack/fix` writes the file.

use std::fmt::Write as _;

use super::table::{GateState, K3S, K3sFlagRow, K3sFlagRule, ROWS};

pub fn page() -> String {
    let mut text = include_str!("introduction.txt").to_owned();
    for rows in ROWS.chunk_by(|one, next| one.component == next.component) {
        let title = match rows[0].component {
            K3S => "Settings of k3s".to_owned(),
            component => format!("`{component}-arg`"),
        };
        // Writing to a String cannot fail.
        let _ = write!(text, "\n## {title}\n\n| Setting | In Coracle |\n|---|---|\n");
        for equal in rows.chunk_by(|one, next| outcome(one) == outcome(next)) {
            let names: Vec<String> = equal.iter().map(name).collect();
            let _ = writeln!(text, "| {} | {} |", names.join(", "), outcome(&equal[0]));
        }
    }

    text.push_str("\n## Feature gates\n\n| Accepted as | Gates |\n|---|---|\n");
    for (state, values) in [
        (GateState::On, "`true`: the feature is always on"),
        (GateState::Off, "`false`: Coracle does not have the feature"),
        (GateState::Internal, "Both: the gate concerns only Kubernetes' own programs"),
    ] {
        let _ = writeln!(text, "| {values} | {} |", state.gates().collect::<Vec<_>>().join(", "));
    }
    text
}

fn name(row: &K3sFlagRow) -> String {
    match (row.name, row.field) {
        (name, "") => format!("`{name}`"),
        ("", field) => format!("(`{field}`)"),
        (name, field) => format!("`{name}` (`{field}`)"),
    }
}

fn outcome(row: &K3sFlagRow) -> String {
    let text = row.text;
    match row.rule {
        K3sFlagRule::Flag(flag) if flag == row.name && !text.is_empty() => format!("Works. {text}"),
        K3sFlagRule::Flag(flag) if flag == row.name => "Works; Coracle's flag has the same name".to_owned(),
        K3sFlagRule::Flag(flag) => format!("Works as `{flag}`"),
        K3sFlagRule::Part(part) => format!("Works as `disable: {part}` and `disable-on-agents: {part}`"),
        K3sFlagRule::Only(values) => format!("Refused unless it is `{}`. {text}", values.replace('|', "` or `")),
        K3sFlagRule::NoMeaning => format!("No meaning. {text}"),
        K3sFlagRule::Refuse => format!("Refused. {text}"),
        K3sFlagRule::Arguments(component) => format!("See [below](#{component}-arg)"),
        K3sFlagRule::Gates => "Refused unless [Coracle behaves so anyway](#feature-gates)".to_owned(),
        K3sFlagRule::File => "Reads a KubeletConfiguration file".to_owned(),
        K3sFlagRule::Directory => "Reads the `*.conf` files of a directory as KubeletConfigurations".to_owned(),
        K3sFlagRule::Debug => format!("Works as `log-level: debug`. {text}"),
        K3sFlagRule::Verbosity => "From 4 on, works as `log-level: debug`".to_owned(),
        K3sFlagRule::Disable => format!("Works. {text}"),
        K3sFlagRule::Backend | K3sFlagRule::Ciphers => text.to_owned(),
    }
}
