//! Reads and writes the files with the variables of a service, as its service manager understands them.
//!
//! systemd's rules are under `EnvironmentFile=` in <https://www.freedesktop.org/software/systemd/man/latest/systemd.exec.html>.

use std::str::Chars;

const LINE_BREAKS: [char; 2] = ['\n', '\r'];
const BLANKS: [char; 2] = [' ', '\t'];
/// Only before these does a backslash between double quotes lose its own meaning.
const ESCAPED: [char; 4] = ['"', '\\', '`', '$'];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnvironmentFormat {
    /// With quotation marks and escapes.
    Systemd,
    /// Our script takes the rest of each line as it is, so a value must have no line break.
    OpenRc,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EnvironmentEntry {
    Variable {
        name: String,
        value: String,
    },
    /// A line without effect.
    Comment(String),
}

impl EnvironmentFormat {
    pub fn entries(self, text: &str) -> Vec<EnvironmentEntry> {
        match self {
            Self::Systemd => entries_for_systemd(text),
            Self::OpenRc => text.lines().filter(|line| !line.is_empty()).map(entry_for_openrc).collect(),
        }
    }

    /// The names and values, in the order of the file.
    pub fn variables(self, text: &str) -> impl Iterator<Item = (String, String)> + use<> {
        self.entries(text).into_iter().filter_map(|entry| match entry {
            EnvironmentEntry::Variable { name, value } => Some((name, value)),
            EnvironmentEntry::Comment(_) => None,
        })
    }

    pub fn text(self, entries: &[EnvironmentEntry]) -> String {
        entries.iter().map(|entry| self.line(entry) + "\n").collect()
    }

    fn line(self, entry: &EnvironmentEntry) -> String {
        match entry {
            EnvironmentEntry::Comment(line) => line.clone(),
            EnvironmentEntry::Variable { name, value } if self == Self::OpenRc || value.chars().all(is_plain) => {
                format!("{name}={value}")
            }
            EnvironmentEntry::Variable { name, value } => {
                let escaped = value.chars().flat_map(|sign| [ESCAPED.contains(&sign).then_some('\\'), Some(sign)]);
                format!("{name}=\"{}\"", String::from_iter(escaped.flatten()))
            }
        }
    }
}

fn is_plain(sign: char) -> bool {
    sign.is_ascii_alphanumeric() || "%*+,-./:=@[]_".contains(sign)
}

fn entry_for_openrc(line: &str) -> EnvironmentEntry {
    let has_name = line.starts_with(|sign: char| sign.is_ascii_alphabetic() || sign == '_');
    match line.split_once('=').filter(|_| has_name) {
        Some((name, value)) => EnvironmentEntry::Variable { name: name.to_owned(), value: value.to_owned() },
        None => EnvironmentEntry::Comment(line.to_owned()),
    }
}

fn entries_for_systemd(mut text: &str) -> Vec<EnvironmentEntry> {
    let mut entries = Vec::new();
    loop {
        text = text.trim_start_matches(|sign| BLANKS.contains(&sign) || LINE_BREAKS.contains(&sign));
        let Some(line) = text.split(LINE_BREAKS).next().filter(|line| !line.is_empty()) else { return entries };

        if let Some((name, _)) = line.split_once('=').filter(|_| !line.starts_with(['#', ';'])) {
            let mut signs = text[name.len() + 1..].chars();
            let (name, value) = (name.trim_end_matches(BLANKS).to_owned(), read_value(&mut signs));
            entries.push(EnvironmentEntry::Variable { name, value });
            text = signs.as_str();
        } else {
            entries.push(EnvironmentEntry::Comment(line.to_owned()));
            text = &text[line.len()..];
        }
    }
}

/// A value has any number of quoted parts, and then a rest in which quotation marks are text.
fn read_value(signs: &mut Chars<'_>) -> String {
    let mut value = String::new();
    loop {
        match signs.clone().next() {
            Some(' ' | '\t') => drop(signs.next()),
            Some('\'') => value.extend(signs.skip(1).take_while(|sign| *sign != '\'')),
            Some('"') => read_double_quoted(signs, &mut value),
            _ => return with_unquoted(signs, value),
        }
    }
}

fn read_double_quoted(signs: &mut Chars<'_>, value: &mut String) {
    signs.next();
    while let Some(sign) = signs.next().filter(|sign| *sign != '"') {
        match (sign == '\\').then(|| signs.next()) {
            None => value.push(sign),
            Some(None | Some('\n')) => {}
            Some(Some(next)) if ESCAPED.contains(&next) => value.push(next),
            Some(Some(next)) => value.extend([sign, next]),
        }
    }
}

fn with_unquoted(signs: &mut Chars<'_>, mut value: String) -> String {
    let mut length = value.len();
    while let Some(sign) = signs.next().filter(|sign| !LINE_BREAKS.contains(sign)) {
        value.extend(if sign == '\\' { signs.next().filter(|next| !LINE_BREAKS.contains(next)) } else { Some(sign) });
        if !BLANKS.contains(&sign) {
            length = value.len();
        }
    }
    value.truncate(length);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    /// systemd 252 reads these values.
    #[test]
    fn a_file_means_what_it_means_to_systemd() {
        for (written, meant) in [
            (r"a\b\\c  ", r"ab\c"),
            (r#" a "b" 'c' $d #e"#, r#"a "b" 'c' $d #e"#),
            (r#"'a\' "\b\"\$" c"#, r#"a\\b"$c"#),
            ("a\\\nB=b", "aB=b"),
            ("\"a\n\n# b\"\r", "a\n\n# b"),
            ("'a\nB=b", "a\nB=b\n"),
        ] {
            let read = Vec::from_iter(EnvironmentFormat::Systemd.variables(&format!("; C=c\nD\n A ={written}\n")));
            assert_eq!(read, [("A".to_owned(), meant.to_owned())], "{written}");
        }
    }

    #[test]
    fn a_value_stays_text() {
        for value in ["", r"a\b\", "\"a", "'a'", " a\t", "$(a) `b` ${c} %d", "#a;", "ü"] {
            let entries = [
                EnvironmentEntry::Comment("# B=b".to_owned()),
                EnvironmentEntry::Variable { name: "A".to_owned(), value: value.to_owned() },
            ];
            for format in [EnvironmentFormat::Systemd, EnvironmentFormat::OpenRc] {
                assert_eq!(format.entries(&format.text(&entries)), entries);
            }

            // A shell has the same rules for double quotes.
            let script = EnvironmentFormat::Systemd.text(&entries) + "printf %s \"$A\"";
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), value);
        }
    }
}
