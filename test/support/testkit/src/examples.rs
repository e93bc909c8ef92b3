//! The examples in a page of the manual, and the comparison of their shown output with the real one.

/// A fenced block of a page.
#[derive(Debug, PartialEq, Eq)]
pub struct Example {
    /// The last heading above it.
    pub heading: String,
    /// The word after the opening fence, such as `sh`.
    pub language: String,
    /// The lines between the fences.
    pub text: String,
    /// The `text` block that directly follows it, if there is one.
    pub output: String,
}

/// Returns the blocks of a page. Their fences must be at the left margin.
#[must_use]
pub fn examples(page: &str) -> Vec<Example> {
    let mut found = Vec::<Example>::new();
    let mut heading = "";
    let mut parts = page.split("\n```");
    while let (Some(prose), Some(block)) = (parts.next(), parts.next()) {
        if let Some(line) = prose.lines().rfind(|line| line.starts_with('#')) {
            heading = line.trim_start_matches('#').trim();
        }

        let (language, text) = block.split_once('\n').unwrap_or((block, ""));
        let text = format!("{text}\n");
        match found.last_mut() {
            Some(last) if language == "text" && prose.trim().is_empty() => last.output += &text,
            _ => {
                found.push(Example { heading: heading.into(), language: language.into(), text, output: String::new() })
            }
        }
    }
    found
}

/// Returns the first shown line that a command has not printed. The lines of each stream must keep their order.
///
/// A shown word with a digit stands for any word, because ages, IDs and addresses vary. `…` stands for any words.
#[must_use]
pub fn missing_line<'a>(shown: &'a str, streams: [&str; 2]) -> Option<&'a str> {
    let mut streams = streams.map(str::lines);
    let mut wanted = shown.lines().filter(|line| !matches!(line.trim(), "" | "…"));
    wanted.find(|line| !streams.iter_mut().any(|stream| skip_past(line, stream)))
}

/// Leaves the stream as it is if it lacks the line.
fn skip_past(shown: &str, stream: &mut std::str::Lines<'_>) -> bool {
    let shown: Vec<&str> = shown.split_whitespace().collect();
    let mut rest = stream.clone();
    let is_found = rest.any(|line| words_fit(&shown, &line.split_whitespace().collect::<Vec<_>>()));
    if is_found {
        *stream = rest;
    }
    is_found
}

fn words_fit(shown: &[&str], real: &[&str]) -> bool {
    match (shown, real) {
        ([], _) => real.is_empty(),
        (["…", rest @ ..], _) => (0..=real.len()).any(|skipped| words_fit(rest, &real[skipped..])),
        (_, []) => false,
        ([word, shown @ ..], [other, real @ ..]) => {
            (word == other || word.contains(|c: char| c.is_ascii_digit())) && words_fit(shown, real)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_directly_below_a_block_is_its_output() {
        let page = "# A\n\n## B\n\n```sh\n# note\nls\n```\n\n```text\nfile\n```\n\n```sh\npwd\n```\n\nOr:\n\n```text\nx\n```\n";
        let found = examples(page);
        let found: Vec<[&str; 4]> = found.iter().map(|it| [&*it.heading, &it.language, &it.text, &it.output]).collect();
        assert_eq!(found, [["B", "sh", "# note\nls\n", "file\n"], ["B", "sh", "pwd\n", ""], ["B", "text", "x\n", ""]]);
    }

    #[test]
    fn shown_lines_must_be_printed_in_their_order() {
        let printed = ["NAME STATUS AGE\nweb   Ready  61s\ndone\n", "waiting for web\n"];
        for (shown, missing) in [
            ("NAME  STATUS  AGE\nwaiting …\n\nweb Ready 2m\n…", None),
            ("web NotReady 2m", Some("web NotReady 2m")),
            ("web Ready", Some("web Ready")),
            ("done\nweb … 1s", Some("web … 1s")),
            ("done\ndone", Some("done")),
        ] {
            assert_eq!(missing_line(shown, printed), missing, "{shown}");
        }
    }
}
