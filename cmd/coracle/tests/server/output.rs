//! The output of commands: lost output, errors and completion.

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

#[test]
fn an_error_says_its_cause_once() {
    for command in ["status", "availability", "kubeconfig"] {
        let (_, message) = run(&[command, "--kubeconfig", "/missing/kubeconfig"], Stdio::null());
        assert_eq!(message.matches("No such file").count(), 1, "{message}");
    }
}

fn complete(line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    let output =
        command.env("CORACLE_COMPLETE", "fish").args(["--", "coracle"]).args(line.split(' ')).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn completion_knows_the_keys_of_settings() {
    assert_eq!(complete("settings set tls-s"), "tls-san=\n");
    assert_eq!(complete("settings unset tls-s"), "tls-san\n");
    assert_eq!(complete("settings set node-ip"), "");
    assert_eq!(complete("settings --get node-ip"), "node-ip\n");
}

#[test]
fn completion_offers_no_internal_command() {
    assert!(complete("volu").starts_with("volume\t"));
    assert_eq!(complete("volume-w"), "");
}
