//! No output contains a secret of a user's definitions or values.
