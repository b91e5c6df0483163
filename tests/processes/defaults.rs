//! Rule 29: default settings give no wrong result, lose no data and leak nothing.

mod health;
mod revocation;
mod secrets;
mod strangers;
