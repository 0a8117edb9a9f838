//! The types of configuration values: sizes, durations, addresses, names, secrets.
//!
//! Separate types prevent mistakes such as a number of bytes in place of a number of records. Each type has one text
//! form, which the file, the environment and the flags share through the same `FromStr`. Its errors say what would be
//! valid, with an example, and do not repeat the input. The report shows the line itself, with secrets masked.

mod address;
mod addresses;
mod allowance;
pub mod duration;
mod event_classes;
mod name;
mod offset;
pub mod region_id;
mod secret;
mod size;
mod threshold;

use std::{fmt, marker::PhantomData, str::FromStr};

pub use address::{Announced, InvalidAddress, Listen, PeerAddress};
pub use addresses::{InvalidAddresses, PeerAddresses};
pub use allowance::{Allowance, InvalidAllowance};
pub use duration::InvalidDuration;
pub use event_classes::EventClasses;
pub use name::{GatewayName, InvalidName, RegionName};
pub use offset::Offset;
pub use secret::Secret;
use serde::{Deserializer, de};
pub use size::{InvalidSize, Size};
pub use threshold::Threshold;

/// A value that is written as text.
trait Text: FromStr<Err: fmt::Display> {
    /// The expected value, with an example: `a size, such as "512MiB"`.
    const EXPECTED: &'static str;

    /// Converts a whole number without a unit, if the type accepts one.
    fn from_number(_number: u64) -> Option<Self> {
        None
    }
}

/// Deserializes a value from its text form.
fn deserialize_text<'de, T: Text, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    struct Visitor<T>(PhantomData<T>);

    impl<T: Text> de::Visitor<'_> for Visitor<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(T::EXPECTED)
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
            text.parse().map_err(E::custom)
        }

        fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
            T::from_number(number).ok_or_else(|| E::invalid_type(de::Unexpected::Unsigned(number), &self))
        }

        fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
            let unexpected = de::Unexpected::Signed(number);
            u64::try_from(number).ok().and_then(T::from_number).ok_or_else(|| E::invalid_type(unexpected, &self))
        }
    }

    deserializer.deserialize_str(Visitor(PhantomData))
}

/// Implements `Serialize` and `Deserialize` with `Display` and [`Text`].
macro_rules! serde_as_text {
    ($type:ty) => {
        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                crate::values::deserialize_text(deserializer)
            }
        }

        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    };
}
use serde_as_text;
