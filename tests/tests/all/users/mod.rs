//! Users and their permissions, on real processes.
