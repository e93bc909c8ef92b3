//! A static program that starts a child and sends it SIGTERM. Its exit code is 0, or else the number of the error. The trial
//! of a machine runs it in a container. Like the pause program, it is embedded as machine code.

use crate::pause::for_this_machine;

/// ```asm
///   mov eax,57;  syscall                                ; fork
///   test eax,eax; js leave;    jnz parent
/// child:
///   mov eax,34;  syscall;      jmp child                ; pause
/// parent:
///   mov edi,eax; mov esi,15;   mov eax,62;  syscall     ; kill(child, SIGTERM)
/// leave:
///   neg eax;     mov edi,eax;  mov eax,60;  syscall     ; exit(errno)
/// ```
const X86_64: [u8; 47] = [
    0xb8, 0x39, 0x00, 0x00, 0x00, 0x0f, 0x05, 0x85, 0xc0, 0x78, 0x19, 0x75, 0x09, 0xb8, 0x22, 0x00, 0x00, 0x00, 0x0f,
    0x05, 0xeb, 0xf7, 0x89, 0xc7, 0xbe, 0x0f, 0x00, 0x00, 0x00, 0xb8, 0x3e, 0x00, 0x00, 0x00, 0x0f, 0x05, 0xf7, 0xd8,
    0x89, 0xc7, 0xb8, 0x3c, 0x00, 0x00, 0x00, 0x0f, 0x05,
];

/// The same program for aarch64, with the system calls 220 (clone), 73 (ppoll), 129 and 93.
const AARCH64: [u32; 20] = [
    0xd280_1b88,
    0xd280_0220,
    0xd280_0001,
    0xd400_0001,
    0xf100_001f,
    0x5400_018b,
    0x5400_010c,
    0xd280_0928,
    0xd280_0000,
    0xd280_0001,
    0xd280_0002,
    0xd280_0003,
    0xd400_0001,
    0x17ff_fffa,
    0xd280_1028,
    0xd280_01e1,
    0xd400_0001,
    0xcb00_03e0,
    0xd280_0ba8,
    0xd400_0001,
];

pub fn program() -> Vec<u8> {
    for_this_machine(&X86_64, &AARCH64)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    #[test]
    fn it_ends_its_child_and_exits_with_zero() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("probe");
        component_base::durable::write(&path, 0o755, &super::program()).unwrap();

        // The child inherits the pipes, so this returns only when it has ended too.
        assert_eq!(Command::new(path).output().unwrap().status.code(), Some(0));
    }
}
