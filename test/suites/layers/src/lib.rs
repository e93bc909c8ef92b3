//! Checks of the source tree; see the tests.
