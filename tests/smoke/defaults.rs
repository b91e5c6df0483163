//! Rule 29: default settings give no wrong result, lose no data and leak nothing.

mod browsers;
mod commands;
mod keys;
mod requests;
mod rules;
