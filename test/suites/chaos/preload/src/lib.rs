//! Simulates a slow disk and a jumping clock for one process. It is loaded before the C library and replaces a few of
//! its calls.
//!
//! `CORACLE_FAULTS` names a file with the current faults, which another process writes. It contains three 8-byte
//! numbers in native byte order: the offset of the wall clock in nanoseconds (signed), the extra delay of each disk
//! sync in microseconds, and the extra delay of each positioned write. Without the file there are no faults.
//! The simulation adds a fourth number, at which the clocks stand still: the nanoseconds of the monotonic one.
//!
//! The real operations use system calls, because the C library's functions would lead back here.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_uint, c_void};
use std::os::fd::BorrowedFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use rustix::io::Errno;
use rustix::time::{ClockId, Timespec};

/// The content of the file.
#[repr(C)]
struct Faults {
    clock_nanos: AtomicI64,
    sync_micros: AtomicU64,
    write_micros: AtomicU64,
    /// In a file with three numbers, it reads as 0, like the rest of the page.
    still_nanos: AtomicI64,
}

static NONE: Faults = Faults {
    clock_nanos: AtomicI64::new(0),
    sync_micros: AtomicU64::new(0),
    write_micros: AtomicU64::new(0),
    still_nanos: AtomicI64::new(0),
};

/// The file, mapped at the first call.
fn faults() -> &'static Faults {
    static MAPPED: OnceLock<&'static Faults> = OnceLock::new();
    MAPPED.get_or_init(|| map().unwrap_or(&NONE))
}

fn map() -> Option<&'static Faults> {
    use rustix::mm::{MapFlags, ProtFlags, mmap};
    let file = std::fs::File::open(std::env::var_os("CORACLE_FAULTS")?).ok()?;
    let length = size_of::<Faults>();
    // Reading a page beyond the end of the file would kill the process.
    if file.metadata().ok()?.len() == 0 {
        return None;
    }
    // SAFETY: this creates a new mapping at an address of the kernel's choice, which is never unmapped. Other processes
    // may write to the file; all reads are atomic, and aligned because mappings begin at a page.
    unsafe {
        let address = mmap(std::ptr::null_mut(), length, ProtFlags::READ, MapFlags::SHARED, &file, 0).ok()?;
        address.cast::<Faults>().as_ref()
    }
}

fn pause(micros: &AtomicU64) {
    let micros = micros.load(Ordering::Relaxed);
    if micros > 0 {
        std::thread::sleep(Duration::from_micros(micros));
    }
}

/// Returns a result as the C library does.
fn answer(outcome: Result<(), Errno>) -> c_int {
    match outcome {
        Ok(()) => 0,
        Err(error) => {
            set_errno(error);
            -1
        }
    }
}

fn set_errno(error: Errno) {
    unsafe extern "C" {
        fn __errno_location() -> *mut c_int;
    }
    // SAFETY: the C library provides this location for each thread.
    unsafe { *__errno_location() = error.raw_os_error() };
}

/// # Safety
/// As for the C library's function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fdatasync(file: c_int) -> c_int {
    pause(&faults().sync_micros);
    // SAFETY: the caller's descriptor stays open during the call.
    answer(rustix::fs::fdatasync(unsafe { BorrowedFd::borrow_raw(file) }))
}

/// # Safety
/// As for the C library's function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fsync(file: c_int) -> c_int {
    pause(&faults().sync_micros);
    // SAFETY: the caller's descriptor stays open during the call.
    answer(rustix::fs::fsync(unsafe { BorrowedFd::borrow_raw(file) }))
}

/// # Safety
/// As for the C library's function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pwrite64(file: c_int, data: *const c_void, length: usize, offset: i64) -> isize {
    pause(&faults().write_micros);
    // SAFETY: the caller guarantees this.
    let (file, data) = unsafe { (BorrowedFd::borrow_raw(file), std::slice::from_raw_parts(data.cast::<u8>(), length)) };
    match rustix::io::pwrite(file, data, offset.cast_unsigned()) {
        Ok(written) => written.cast_signed(),
        Err(error) => {
            set_errno(error);
            -1
        }
    }
}

/// # Safety
/// As for the C library's function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: c_int, out: *mut Timespec) -> c_int {
    let Some(known) = known(clock) else {
        set_errno(Errno::INVAL);
        return -1;
    };
    let mut time = match faults().still_nanos.load(Ordering::Relaxed) {
        0 => rustix::time::clock_gettime(known),
        nanos => Timespec { tv_sec: nanos / 1_000_000_000, tv_nsec: nanos % 1_000_000_000 },
    };
    if matches!(known, ClockId::Realtime | ClockId::RealtimeCoarse) {
        time = shifted(time);
    }
    // SAFETY: the caller provides memory for the result.
    unsafe { *out = time };
    0
}

/// Newer C libraries would make the bytes without a system call, which the simulation cannot see.
///
/// # Safety
/// As for the C library's function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    // SAFETY: the caller provides the memory.
    unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize }
}

/// The clocks that programs use.
fn known(clock: c_int) -> Option<ClockId> {
    use ClockId::{Boottime, Monotonic, MonotonicCoarse, MonotonicRaw, ProcessCPUTime, Realtime, RealtimeCoarse};
    let all = [
        Realtime,
        Monotonic,
        ProcessCPUTime,
        ClockId::ThreadCPUTime,
        MonotonicRaw,
        RealtimeCoarse,
        MonotonicCoarse,
        Boottime,
    ];
    all.into_iter().find(|id| *id as c_int == clock)
}

fn shifted(time: Timespec) -> Timespec {
    const SECOND: i128 = 1_000_000_000;
    let off = i128::from(faults().clock_nanos.load(Ordering::Relaxed));
    let nanos = i128::from(time.tv_sec) * SECOND + i128::from(time.tv_nsec) + off;
    let second = i64::try_from(nanos.div_euclid(SECOND)).unwrap_or(time.tv_sec);
    // This is less than a second, so it fits.
    Timespec { tv_sec: second, tv_nsec: nanos.rem_euclid(SECOND) as _ }
}
