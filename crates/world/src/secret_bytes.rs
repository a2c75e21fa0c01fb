//! Random bytes for secrets, which must not be predictable from other random numbers of a node.

use crate::{clock::is_simulated, scope::random_bytes};

/// Fills `bytes` from the random source of the operating system. In a simulation they come from the
/// seed of the node, so that a run can be repeated.
///
/// # Panics
/// If the operating system has no random source: without secrets the caller cannot continue.
pub fn secret_bytes(bytes: &mut [u8]) {
    if is_simulated() {
        random_bytes(bytes);
    } else {
        getrandom::fill(bytes).expect("the operating system has a random source");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_secrets_differ() {
        let (mut one, mut other) = ([0; 32], [0; 32]);
        secret_bytes(&mut one);
        secret_bytes(&mut other);
        assert_ne!(one, other);
    }
}
