//! Runs [`meridian_tests::decoders::errands`] with the bytes of the fuzzer.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| meridian_tests::decoders::errands(bytes));
