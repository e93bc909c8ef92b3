//! The syntax of CoreDNS' configuration: lines of words, each with an optional block in braces.

/// Real files have three levels.
const DEPTH_MAX: usize = 8;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct CorefileDirective<'a> {
    pub words: Vec<&'a str>,
    pub block: Vec<CorefileDirective<'a>>,
}

/// `None` if the braces do not match.
pub fn parse(text: &str) -> Option<Vec<CorefileDirective<'_>>> {
    // The innermost open block is the last.
    let mut open = vec![CorefileDirective::default()];
    for line in text.trim_start_matches('\u{feff}').lines() {
        let mut current = CorefileDirective::default();
        let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        for word in words.map(Some).chain([None]) {
            match word {
                Some("{") if open.len() > DEPTH_MAX => return None,
                Some("{") => open.push(std::mem::take(&mut current)),
                Some("}") | None => {
                    let ended = std::mem::take(&mut current);
                    open.last_mut()?.block.extend((!ended.words.is_empty()).then_some(ended));
                    if word.is_some() {
                        let closed = open.pop()?;
                        open.last_mut()?.block.push(closed);
                    }
                }
                Some(word) => current.words.push(word.trim_matches('"')),
            }
        }
    }
    open.pop().filter(|_| open.is_empty()).map(|top| top.block)
}
