//! Lists of job indexes, such as `1,3-5`: ascending, without overlap, below the number of completions.

/// The texts are Kubernetes' own.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum JobIndexError {
    #[error("non-increasing order, previous: {0}, current: {1}")]
    Order(i64, i64),
    #[error(
        "the fragment {0:?} violates the requirement that an index interval can have at most two parts separated by '-'"
    )]
    Interval(String),
    #[error("cannot convert string to integer for index: {0:?}")]
    NoNumber(String),
    #[error("too large index: {0:?}")]
    TooLarge(String),
}

/// Number of indexes in `text`.
pub fn count(text: &str, completions: i64) -> Result<i64, JobIndexError> {
    let mut total = 0;
    let mut last = None;
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let (first, end) = interval(part, completions)?;
        if let Some(previous) = last.filter(|last| *last >= first) {
            return Err(JobIndexError::Order(previous, first));
        }
        total += end - first + 1;
        last = Some(end);
    }
    Ok(total)
}

fn interval(text: &str, completions: i64) -> Result<(i64, i64), JobIndexError> {
    let (first, end) = match text.split_once('-') {
        Some((_, end)) if end.contains('-') => return Err(JobIndexError::Interval(text.to_owned())),
        Some((first, end)) => (first, Some(end)),
        None => (text, None),
    };
    let first = index(first, completions)?;
    let Some(end) = end else { return Ok((first, first)) };
    let end = index(end, completions)?;
    if first >= end { Err(JobIndexError::Order(first, end)) } else { Ok((first, end)) }
}

fn index(text: &str, completions: i64) -> Result<i64, JobIndexError> {
    let number: i64 = text.parse().map_err(|_| JobIndexError::NoNumber(text.to_owned()))?;
    if number >= completions { Err(JobIndexError::TooLarge(text.to_owned())) } else { Ok(number) }
}

/// The first index that is in both lists. Invalid parts are ignored.
pub fn overlap(completed: &str, failed: &str, completions: i64) -> Option<i64> {
    let intervals = |text: &str| -> Vec<(i64, i64)> {
        text.split(',').filter_map(|part| interval(part, completions).ok()).collect()
    };
    let completed = intervals(completed);
    let failed = intervals(failed);
    let mut completed = completed.iter().peekable();
    let mut failed = failed.iter().peekable();
    while let (Some(done), Some(lost)) = (completed.peek(), failed.peek()) {
        if done.0 <= lost.1 && lost.0 <= done.1 {
            return Some(done.0.max(lost.0));
        }
        if done.0 <= lost.0 {
            completed.next()
        } else {
            failed.next()
        };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{count, overlap};

    #[test]
    fn lists() {
        assert_eq!(count("", 5), Ok(0));
        assert_eq!(count("0,2-4", 5), Ok(4));
        for (text, why) in [
            ("5", "too large index: \"5\""),
            ("1,1", "non-increasing order, previous: 1, current: 1"),
            ("3-1", "non-increasing order, previous: 3, current: 1"),
            ("a", "cannot convert string to integer for index: \"a\""),
            ("0,", "cannot convert string to integer for index: \"\""),
            (
                "1-2-3",
                "the fragment \"1-2-3\" violates the requirement that an index interval can have at most two parts \
                 separated by '-'",
            ),
        ] {
            assert_eq!(count(text, 5).unwrap_err().to_string(), why, "{text}");
        }
    }

    #[test]
    fn overlaps() {
        for (completed, failed, want) in [
            ("", "", None),
            ("0-2,5", "3,4", None),
            ("0-2,5", "4-6", Some(5)),
            ("1", "x,1", Some(1)),
            ("3", "1-4", Some(3)),
        ] {
            assert_eq!(overlap(completed, failed, 10), want, "{completed} and {failed}");
        }
    }
}
