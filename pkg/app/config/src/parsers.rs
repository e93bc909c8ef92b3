//! Durations, sizes and names in flags. clap shows the errors after the name of the flag.

use std::time::Duration;

use apimachinery::quantity::Quantity;

/// Parses a duration in Go's notation.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let nanos = apimachinery::duration::parse_go_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
    nanos.map(Duration::from_nanos).ok_or_else(|| "not a duration such as 30m or 24h".to_owned())
}

/// Parses a size into bytes.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let wrong = || "not a size such as 2Gi".to_owned();
    let bytes = Quantity::parse(text).map_err(|_| wrong())?.value();
    u64::try_from(bytes).map_err(|_| wrong())
}

/// Removes the spaces around the items of a list such as `a, b`.
pub(crate) fn trim_items(list: &str) -> String {
    Vec::from_iter(list.split(',').map(str::trim)).join(",")
}

pub(crate) fn parse_item(text: &str) -> Result<String, std::convert::Infallible> {
    Ok(text.trim().to_owned())
}

/// Accepts a name that a certificate can hold.
pub(crate) fn parse_certificate_name(text: &str) -> Result<String, String> {
    if text.is_ascii() { Ok(text.trim().to_owned()) } else { Err("a name in a certificate must be ASCII".to_owned()) }
}

/// Accepts a directory that local volumes can be in.
pub(crate) fn parse_volume_directory(text: &str) -> Result<String, String> {
    let path = text.trim_end_matches('/');
    if !path.starts_with('/') || path.split('/').any(|part| matches!(part, "." | "..")) {
        return Err("expected an absolute path other than /, without . and ..".to_owned());
    }
    Ok(path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_quantities() {
        for (text, expected) in
            [("2Gi", Some(2 << 30)), ("0", Some(0)), ("1500M", Some(1_500_000_000)), ("-1", None), ("much", None)]
        {
            assert_eq!(parse_size(text).ok(), expected, "{text}");
        }
    }
}
