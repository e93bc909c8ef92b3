//! Replaces `$NAME` and `${NAME}` by the environment's values, as k3d does. `${NAME:-DEFAULT}` works too.

use crate::field::Findings;
use crate::request::FileContext;

pub(crate) fn expand_variables(text: &str, context: &FileContext, findings: &Findings) -> String {
    let mut expanded = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        expanded += before;
        let end = after.find(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_').unwrap_or(after.len());
        let braced =
            after.strip_prefix('{').and_then(|inner| inner.split_once('}')).filter(|(inner, _)| !inner.contains('\n'));
        let (reference, next) = braced.unwrap_or_else(|| after.split_at(end));
        if !reference.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') {
            expanded.push('$');
            rest = after;
            continue;
        }

        let (name, default) = reference.split_once(":-").map_or((reference, None), |(name, text)| (name, Some(text)));
        let line = expanded.rsplit('\n').next().unwrap_or_default();
        let is_comment = line.starts_with('#') || line.contains(" #");
        match (context.variables.get(name).map(String::as_str), default) {
            (None | Some(""), Some(value)) | (Some(value), _) => expanded += value,
            (None, None) if is_comment => {}
            (None, None) => findings.about(&format!("${name}")).note("this variable is not set, and counts as empty"),
        }
        rest = next;
    }
    expanded + rest
}
