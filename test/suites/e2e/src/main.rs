//! The end-to-end tests; see the library.

fn main() -> std::process::ExitCode {
    e2e::main()
}
