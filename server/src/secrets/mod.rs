//! The secret store.

#[cfg(test)]
mod tests;
