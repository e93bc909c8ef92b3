//! The manual page `docs/from-k3s.md`: the steps in `steps.txt`, and the table. `hack/fix` writes the file.

use std::fmt::Write as _;

use super::table::{K3S, ROWS, Row, Rule};

pub fn page() -> String {
    let mut text = include_str!("steps.txt").to_owned();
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
    text
}

fn name(row: &Row) -> String {
    match (row.name, row.field) {
        (name, "") => format!("`{name}`"),
        ("", field) => format!("(`{field}`)"),
        (name, field) => format!("`{name}` (`{field}`)"),
    }
}

fn outcome(row: &Row) -> String {
    let text = row.text;
    match row.rule {
        Rule::Flag(flag) if flag == row.name => "Works; Coracle's flag has the same name".to_owned(),
        Rule::Flag(flag) => format!("Works as `{flag}`"),
        Rule::Part(part) => format!("Works as `disable: {part}` and `disable-on-agents: {part}`"),
        Rule::Only(values) => format!("Refused unless it is `{}`. {text}", values.replace('|', "` or `")),
        Rule::NoMeaning => format!("No meaning. {text}"),
        Rule::Refuse => format!("Refused. {text}"),
        Rule::Arguments(component) => format!("See [below](#{component}-arg)"),
        Rule::File => "Reads a KubeletConfiguration file".to_owned(),
        Rule::Directory => "Reads the `*.conf` files of a directory as KubeletConfigurations".to_owned(),
        Rule::Debug => "Works as `log-level: debug`".to_owned(),
        Rule::Verbosity => "From 4 on, works as `log-level: debug`".to_owned(),
        Rule::Disable => format!("Works. {text}"),
        Rule::Backend | Rule::Ciphers => text.to_owned(),
    }
}
