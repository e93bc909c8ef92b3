//! In 0.4.0, `disable` in the files of one server turned a part off on all servers, and that has lasted up to 0.6.0. Today
//! some parts go off only on that machine. An upgrade must turn nothing on, so they become a setting of the cluster.

use serde_json::{Value, json};

const PARTS: [&str; 4] = ["dns", "ingress", "network-policy", "proxy"];

/// Returns the record of the settings with such parts in the value of its command, or `None` if that has them all.
pub(crate) fn make_setting(mut record: Value) -> Option<Value> {
    let statements = record.pointer_mut("/keys/disable")?.as_array_mut()?;
    // Only the last command and the statements after it count.
    let command = statements.iter().rposition(|statement| statement["source"] == "command");
    let known = command.map_or_default(|place| Vec::from_iter(items(&statements[place])));

    let of_servers = statements[command.unwrap_or(0)..].iter().filter(|it| it["source"]["server"].is_string());
    let of_files = Vec::from_iter(of_servers.flat_map(items));
    let missing = Vec::from_iter(PARTS.into_iter().filter(|part| of_files.contains(part) && !known.contains(part)));
    if missing.is_empty() {
        return None;
    }

    let texts = [known, missing].concat();
    let statement = json!({"source": "command", "value": {"texts": texts}, "isPrivate": false});
    match command {
        Some(place) => statements[place] = statement,
        None => statements.insert(0, statement),
    }
    Some(record)
}

fn items(statement: &Value) -> impl Iterator<Item = &str> {
    statement["value"]["texts"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is `SOURCE=ITEMS`, and any source but `command` is a server.
    fn record(words: &str) -> Value {
        let statements = words.split(' ').filter_map(|word| word.split_once('=')).map(|(source, texts)| {
            let source = if source == "command" { json!(source) } else { json!({"server": source}) };
            json!({"source": source, "value": {"texts": Vec::from_iter(texts.split(','))}, "isPrivate": false})
        });
        json!({"keys": {"disable": Vec::from_iter(statements)}})
    }

    #[test]
    fn only_the_parts_that_a_file_turns_off_everywhere_become_a_setting() {
        for (before, after) in [
            ("a=runtimes", None),
            ("a=ingress,runtimes b=dns", Some("command=dns,ingress a=ingress,runtimes b=dns")),
            ("a=dns command=servicelb b=ingress", Some("a=dns command=servicelb,ingress b=ingress")),
            ("a=ingress command=servicelb", None),
        ] {
            let migrated = make_setting(record(before));
            assert_eq!(migrated, after.map(record), "{before}");
            assert_eq!(migrated.and_then(make_setting), None, "{before}");
        }
    }
}
