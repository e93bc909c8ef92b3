//! Keeps the guard and the Node's record of permits in line with the pods. [`arrange`] does that for one pod, and
//! [`upkeep`] is the loop around it. A node without pods that ask for a permit starts no guard and writes nothing.

mod arrange;
mod restored;
mod upkeep;

pub use self::upkeep::run;
