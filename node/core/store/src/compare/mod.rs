//! Comparing the data of two regions.

mod digest;
mod rows;

pub use self::{
    digest::{Digest, Digests, Portion, Sections, bucket_of, content_of},
    rows::{Rows, RowsRead},
};
