//! Commands whose output cannot be written.

use std::process::{Command, Stdio};

fn run(words: &[&str], stdout: impl Into<Stdio>) -> (Option<i32>, String) {
    let output =
        Command::new(env!("CARGO_BIN_EXE_coracle")).args(words).stdout(stdout).stderr(Stdio::piped()).output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_closed_pipe_is_no_error_and_a_full_disk_is_one() {
    for words in [&["flags"][..], &["completion", "bash"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        assert_eq!(run(words, writer), (Some(0), String::new()), "{words:?}");
        let (code, message) = run(words, std::fs::File::create("/dev/full").unwrap());
        assert!(code == Some(1) && message.contains("cannot write the output"), "{words:?}: {message}");
    }
}
