//! Returns freed memory to the kernel. By itself, jemalloc does so only while the program allocates.

use std::ptr::null_mut;
use std::time::Duration;

use component_base::Shutdown;
use component_base::clock::until_beat;

/// Startup is over after this time.
const FIRST: Duration = Duration::from_secs(30);
const EVERY: Duration = Duration::from_secs(60);

/// Purges the allocator's arenas after the start, and then every minute.
pub fn purge_regularly(shutdown: &Shutdown) {
    let stop = shutdown.clone();
    shutdown.spawn(async move {
        let mut pause = FIRST;
        while stop.race(tokio::time::sleep(pause)).await.is_some() {
            if let Err(error) = purge() {
                tracing::debug!(%error, "cannot return freed memory");
            }
            pause = until_beat(EVERY);
        }
    });
}

fn purge() -> std::io::Result<()> {
    // 4096 stands for all arenas.
    // SAFETY: The name ends with a zero byte, and this command neither takes nor returns a value.
    #[allow(unsafe_code)]
    let code =
        unsafe { tikv_jemalloc_sys::mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    if code == 0 { Ok(()) } else { Err(std::io::Error::from_raw_os_error(code)) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_allocator_knows_the_command() {
        super::purge().unwrap();
    }
}
