//! Shortens messages that go into records and statuses, because they may quote paths and the output of hooks.

/// Returns at most `limit` characters. The middle goes, because the start says what has failed and the end says why.
pub fn excerpt(message: &str, limit: usize) -> String {
    let count = message.chars().count();
    if count <= limit {
        return message.to_owned();
    }

    let half = limit.saturating_sub(1) / 2;
    message.chars().take(half).chain(['…']).chain(message.chars().skip(count - half)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_path_does_not_hide_the_cause() {
        let message = format!("cannot read {}: too long", "ä".repeat(5000));
        assert_eq!(excerpt(&message, 27), "cannot read ä…äää: too long");
        assert_eq!(excerpt("äää", 3), "äää");
    }
}
