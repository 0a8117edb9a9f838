//! The console and the availability routes of the admin port, on real processes.
