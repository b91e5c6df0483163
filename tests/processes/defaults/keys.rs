//! A key has one meaning in every interface.
