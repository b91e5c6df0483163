//! A mistyped request changes nothing.
