//! Labels and taints that a node registers with, as flags give them.

use anyhow::{Context as _, bail};
use apimachinery::validation::{is_qualified_name, is_valid_label_value};
use k8s_openapi::api::core::v1::Taint;

pub fn parse_label(text: &str) -> anyhow::Result<(String, String)> {
    let (key, value) = text.split_once('=').with_context(|| format!("--node-label {text}: expected KEY=VALUE"))?;
    match [is_qualified_name(key), is_valid_label_value(value)].concat().first() {
        Some(problem) => bail!("--node-label {text}: {problem}"),
        None => Ok((key.to_owned(), value.to_owned())),
    }
}

pub fn parse_taint(text: &str) -> anyhow::Result<Taint> {
    const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
    let form = || format!("--node-taint {text}: expected KEY=VALUE:EFFECT with one of {}", EFFECTS.join(", "));
    let (rest, effect) = text.rsplit_once(':').with_context(form)?;
    if !EFFECTS.contains(&effect) {
        bail!(form());
    }
    let (key, value) = rest.split_once('=').map_or((rest, None), |(key, value)| (key, Some(value.to_owned())));
    if let Some(problem) = is_qualified_name(key).first() {
        bail!("--node-taint {text}: {problem}");
    }
    Ok(Taint { key: key.to_owned(), value, effect: effect.to_owned(), time_added: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_flag() {
        assert_eq!(parse_label("a/b=c").expect("good"), ("a/b".into(), "c".into()));
        assert!(parse_label("a").expect_err("no value").to_string().contains("--node-label a: expected KEY=VALUE"));
        assert!(parse_label("a=!").is_err());
        let taint = parse_taint("k=v:NoSchedule").expect("good");
        assert_eq!((taint.key.as_str(), taint.value.as_deref()), ("k", Some("v")));
        assert!(parse_taint("k:NoExecute").expect("good").value.is_none());
        assert!(parse_taint("k=v:Never").expect_err("no such effect").to_string().contains("NoExecute"));
    }
}
