//! Commands that do not depend on the type of the value: DEL, UNLINK, EXISTS, TOUCH, TYPE.
//!
//! ```text
//! DEL key [key …]        deletes the keys and returns how many existed
//! UNLINK key [key …]     the same: freeing a block is fast, so there is nothing to defer
//! EXISTS key [key …]     returns how many exist; a key that is given twice counts twice
//! TOUCH key [key …]      the same, and each counts as used
//! TYPE key               `string` or `none`
//! ```
//!
//! DEL of an absent key replies 0 and still writes a tombstone, since other regions may hold the key. So a client can
//! also delete a key that another region has just written.

use node_store::keyspace::{Key, Type};

use super::{Call, CommandError, Done};

/// `DEL key [key …]`, and UNLINK.
///
/// # Errors
/// [`CommandError::HeapFull`]; the keys before it are deleted.
pub fn del(call: &mut Call<'_, '_, '_>) -> Done {
    count(call, |mut key| Ok(key.del()?))
}

/// `EXISTS key [key …]`
///
/// # Errors
/// None.
pub fn exists(call: &mut Call<'_, '_, '_>) -> Done {
    count(call, |mut key| Ok(key.inspect().is_some()))
}

/// `TOUCH key [key …]`
///
/// # Errors
/// None.
pub fn touch(call: &mut Call<'_, '_, '_>) -> Done {
    count(call, |mut key| Ok(key.touch() || key.inspect().is_some()))
}

/// `TYPE key`
///
/// # Errors
/// None.
pub fn type_of(call: &mut Call<'_, '_, '_>) -> Done {
    let held = call.keyspace.with(&call.args[1], |mut key| key.inspect().map(Type::of));
    call.reply.simple(held.map_or("none", Type::name));
    Ok(())
}

/// Replies with the number of keys for which `act` returns true.
fn count(call: &mut Call<'_, '_, '_>, act: impl Fn(Key<'_>) -> Result<bool, CommandError>) -> Done {
    let (keys, mut count) = (call.args.from(1), 0);
    if keys.len() > 1 {
        call.keyspace.hold(keys.iter());
    }
    for key in keys.iter() {
        count += i64::from(call.keyspace.with(key, &act)?);
    }
    call.reply.integer(count);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn repeated_keys_count_repeatedly() {
        Server::new().gives(&[
            ("MSET a 1 b 2", "OK"),
            ("EXISTS a a b c", "3"),
            ("TOUCH a a b c", "3"),
            ("DEL a a c", "1"),
            ("UNLINK a b", "1"),
            ("EXISTS a b", "0"),
            ("DBSIZE", "0"),
        ]);
    }

    #[test]
    fn deleting_an_absent_key_is_a_write() {
        let mut server = Server::new();
        server.gives(&[("DEL a b", "0"), ("UNLINK c", "0"), ("EXISTS a", "0"), ("TYPE a", "none")]);
        assert_eq!(server.writes(), 3);
    }

    #[test]
    fn each_value_has_the_type_string() {
        let mut server = Server::new();
        server.gives(&[("SET a 1 PX 5", "OK"), ("TYPE a", "string"), ("TYPE b", "none")]);
        server.wait_ms(6);
        server.gives(&[("TYPE a", "none"), ("EXISTS a", "0"), ("TOUCH a", "0"), ("DEL a", "0")]);
    }

    #[test]
    fn touch_counts_as_a_use() {
        let mut server = Server::new();
        server.gives(&[("MSET a 1 b 1", "OK")]);
        server.wait_ms(10_000);
        server.gives(&[("TOUCH a", "1"), ("EXISTS b", "1"), ("TYPE b", "string"), ("TTL b", "-1")]);
        server.gives(&[("OBJECT IDLETIME a", "0"), ("OBJECT IDLETIME b", "10")]);
    }
}
