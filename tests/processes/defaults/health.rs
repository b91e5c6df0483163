//! The catalog shows the true health of every instance.
