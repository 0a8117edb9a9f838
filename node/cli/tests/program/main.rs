//! Tests of the program `meridian`, and of a server in the process of the test.

mod cli_configuration;
mod lab_refusals;
mod peer;
mod raw;
mod run;
mod server;
mod server_dumps;
mod server_large_values;
mod server_operation;
mod server_pipelines;
mod server_protocol;
mod server_scripts;
mod server_sessions;
mod server_transactions;
mod server_waits;
mod system_faults;
mod transfer;
mod transfer_guards;
mod up;
