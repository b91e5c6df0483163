//! Rule 29: default settings give no wrong result, lose no data and leak nothing.

mod browsers;
mod commands;
mod health;
mod keys;
mod requests;
mod revocation;
mod rules;
mod secrets;
mod strangers;
