//! `coracle settings`: prints the values that the server or agent of this machine uses.

use std::fmt::Write as _;

use anyhow::{Context as _, bail};
use config::SettingsOptions;
use config::effective::{EffectiveSettings, agreed};
use config::files::{self, ReadFiles};
use config::invocation::ServiceInvocation;
use config::store::StoreOutputFormat;
use config::unit;
use serde_json::json;

use crate::next_start;

pub fn run(SettingsOptions { get, show_secrets, command, output, .. }: SettingsOptions) -> anyhow::Result<()> {
    match &command[..] {
        [word, key, ..] if word == "get" => bail!("use `coracle settings --get {key}`"),
        [word, ..] if word != "server" && word != "agent" => {
            bail!("unknown word {word}; give list, set, unset or --get KEY, or else server or agent with its flags")
        }
        _ => {}
    }

    let invocations = match command.is_empty() {
        true => unit::invocations(&files::local, ServiceInvocation::running)?,
        false => vec![ServiceInvocation::here(command)?],
    };
    let mut candidates = evaluate(&invocations, &files::local)?;
    for candidate in &mut candidates {
        candidate.add_those_of_cluster();
    }
    if let Some(key) = get {
        let values =
            agreed(&candidates, &key)?.with_context(|| format!("{} has no flag --{key}", invocations[0].source))?;
        values.iter().for_each(|value| println!("{value}"));
        return Ok(());
    }
    for (invocation, effective) in invocations.iter().zip(&candidates) {
        match output {
            StoreOutputFormat::Table => print!("--- # {}\n{}", invocation.source, as_yaml(effective, show_secrets)),
            StoreOutputFormat::Json => println!("{:#}", as_json(effective, show_secrets)),
        }
    }
    let problems: Vec<String> = candidates.into_iter().flat_map(|effective| effective.problems).collect();
    if !problems.is_empty() {
        bail!("a start would fail: {}", problems.join("; "));
    }
    match next_start::check_all(&invocations) {
        Err(problem) if agent::start_check::needs_root(&problem) => {
            eprintln!("Only root can check all files: {problem}")
        }
        outcome => next_start::print_warnings(&outcome.context("a start would fail")?),
    }
    Ok(())
}

/// The values of these keys on another machine, as far as its role has them.
pub fn of_machine(read: ReadFiles<'_>, keys: &[&str]) -> anyhow::Result<fleet::Settings> {
    let candidates = evaluate(&unit::invocations(read, Vec::new)?, read)?;
    keys.iter().map(|key| Ok(((*key).to_owned(), agreed(&candidates, key)?.unwrap_or_default().join(",")))).collect()
}

fn evaluate(invocations: &[ServiceInvocation], read: ReadFiles<'_>) -> anyhow::Result<Vec<EffectiveSettings>> {
    invocations.iter().map(|invocation| EffectiveSettings::of(invocation, read)).collect()
}

/// A hidden secret is null.
fn as_json(effective: &EffectiveSettings, show_secrets: bool) -> serde_json::Value {
    let mut settings = json!({});
    for (key, value) in effective.values.iter().filter(|(_, value)| !value.texts.is_empty()) {
        settings[key] = match (value.is_secret && !show_secrets, value.is_list) {
            (true, _) => json!(null),
            (false, true) => json!(value.texts),
            (false, false) => json!(value.texts.join(",")),
        };
    }
    settings
}

fn as_yaml(effective: &EffectiveSettings, show_secrets: bool) -> String {
    let mut text = String::new();
    for (key, value) in effective.values.iter().filter(|(_, value)| !value.texts.is_empty()) {
        // Writing to a String cannot fail.
        let _ = match () {
            () if value.is_secret && !show_secrets => writeln!(text, "# {key} is set; --show-secrets prints it"),
            () if value.is_list => writeln!(text, "{key}: {}", json!(value.texts)),
            () => writeln!(text, "{key}: {}", json!(value.texts.join(","))),
        };
    }
    text
}
