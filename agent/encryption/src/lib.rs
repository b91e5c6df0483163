//! Keys and files of [age](https://age-encryption.org/v1), with which backups are encrypted.
