//! A mistyped ACL rule grants nothing.
