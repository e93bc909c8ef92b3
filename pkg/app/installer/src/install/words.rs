//! Makes a text one word of the command line in a unit or in a script of OpenRC, and finds such words again.

use std::path::{Path, PathBuf};

use anyhow::ensure;

use crate::service::ServiceManager;

/// The text must have no control characters.
pub fn of_flag(manager: ServiceManager, flag: &str) -> String {
    let escaped = flag.replace('\\', "\\\\").replace('"', "\\\"");
    match manager {
        ServiceManager::Systemd => format!("\"{}\"", escaped.replace('%', "%%").replace('$', "$$")),
        // OpenRC splits the line at spaces and expands patterns, before a shell sees the quotation marks. With an empty pair
        // after each space, no space is lost and no part matches a file.
        ServiceManager::OpenRc => {
            format!("\"{}\"", escaped.replace('$', "\\$").replace('`', "\\`").replace(' ', " \"\""))
        }
    }
}

/// Refuses a path that the manager cannot start.
pub fn check_program(manager: ServiceManager, program: &Path) -> anyhow::Result<()> {
    let path = program.to_string_lossy();
    ensure!(!path.contains(char::is_control), "{path:?} has a control character: give another INSTALL_CORACLE_BIN_DIR");
    ensure!(
        manager == ServiceManager::OpenRc || !path.contains(['"', '\'', '\\']),
        "systemd starts no program with a quotation mark or a backslash in its path: give another INSTALL_CORACLE_BIN_DIR"
    );
    Ok(())
}

pub fn of_program(manager: ServiceManager, program: &Path) -> String {
    let path = program.to_string_lossy();
    match manager {
        _ if path.chars().all(|sign| sign.is_ascii_alphanumeric() || "/._-".contains(sign)) => path.into_owned(),
        // systemd expands no variables in this word.
        ServiceManager::Systemd => format!("\"{}\"", path.replace('%', "%%")),
        ServiceManager::OpenRc => of_flag(manager, &path),
    }
}

pub fn program_in(manager: ServiceManager, word: &str) -> Option<PathBuf> {
    let path = shlex::split(word)?.concat();
    Some(if manager == ServiceManager::Systemd { path.replace("%%", "%") } else { path }.into())
}

/// The path as a part of a URL in a unit.
pub fn of_link(path: &Path) -> String {
    let mut encoded = String::new();
    client::percent_encode(&path.to_string_lossy(), &mut encoded);
    encoded.replace("%2F", "/").replace('%', "%%")
}

/// The words keep their quotation marks.
pub fn split(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut signs = line.chars();
    while let Some(sign) = signs.next() {
        if quote.is_none() && sign.is_ascii_whitespace() {
            words.push(std::mem::take(&mut word));
            continue;
        }

        word.push(sign);
        match (quote, sign) {
            (None | Some('"'), '\\') => word.extend(signs.next()),
            (None, '"' | '\'') => quote = Some(sign),
            (Some(open), _) if open == sign => quote = None,
            _ => {}
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_stays_text_under_openrc() {
        for flag in ["", "a  b ", "a /* b", r#"'a' "b" \"#, "$(echo a) `echo b` $HOME", "; echo a #"] {
            // OpenRC starts a service with such an `eval`.
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", "eval printf '[%s]' $1", "sh", &of_flag(ServiceManager::OpenRc, flag)]);
            assert_eq!(String::from_utf8_lossy(&shell.output().unwrap().stdout), format!("[{flag}]"));
        }
    }

    #[test]
    fn an_odd_path_is_found_again_or_refused() {
        let program = Path::new("/opt/a  %n $b ü/coracle");
        for manager in ServiceManager::ALL {
            let words = split(&format!("{} server", of_program(manager, program)));
            assert_eq!(program_in(manager, &words[0]).unwrap(), program);
            assert!(check_program(manager, "/a\rExecStop=b/coracle".as_ref()).is_err());
        }

        // systemd-analyze accepts the first two, and refuses the last.
        assert_eq!(of_program(ServiceManager::Systemd, program), "\"/opt/a  %%n $b ü/coracle\"");
        assert_eq!(of_link("/a %ü/doc".as_ref()), "/a%%20%%25%%C3%%BC/doc");
        assert!(check_program(ServiceManager::Systemd, "/it's/coracle".as_ref()).is_err());
    }
}
