//! A mistyped command changes nothing.
