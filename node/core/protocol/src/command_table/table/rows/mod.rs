//! The rows of the table, in one file for each topic.
//!
//! One enum numbers all rows, so a single macro has to see them all. Each file therefore defines a macro that appends
//! its rows to those that it is given, and calls the next macro of a chain.

/// Defines the macro `$topic`. The caller passes a `$`, which a macro cannot write itself.
macro_rules! rows {
    ($d:tt $topic:ident: $($row:tt)*) => {
        macro_rules! $topic {
            ($d next:ident $d($d later:ident)*; $d($d earlier:tt)*) => {
                $d next! { $d($d later)*; $d($d earlier)* $($row)* }
            };
        }
    };
}

#[macro_use]
mod channels;
#[macro_use]
mod connection;
#[macro_use]
mod hashes;
#[macro_use]
mod keys;
#[macro_use]
mod lists;
#[macro_use]
mod regions;
#[macro_use]
mod scripts;
#[macro_use]
mod server;
#[macro_use]
mod sets;
#[macro_use]
mod sorted_sets;
#[macro_use]
mod streams;
#[macro_use]
mod strings;
#[macro_use]
mod users;
