//! Plays the plan, the history, the records and the status together, against a pretend CA.

mod cases;
mod model;
mod rules;
