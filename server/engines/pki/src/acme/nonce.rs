//! Nonces: a counter with a MAC, and one bit that says whether it is unused.
//!
//! The key exists only in this process, so a request cannot be replayed to the next leader. That one responds with
//! `badNonce` and a nonce of its own, with which clients retry.

use aws_lc_rs::hmac;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::{FromApp, NodeState};
use parking_lot::Mutex;

use super::{decode, encode};

/// A nonce is valid until this many more are issued.
const WINDOW: u64 = 1 << 22;

pub(super) struct Nonces {
    key: hmac::Key,
    /// The last number, and a ring of bits.
    unused: Mutex<(u64, Vec<u8>)>,
}

impl Nonces {
    pub(super) fn issue(&self) -> String {
        let number = {
            let mut unused = self.unused.lock();
            unused.0 += 1;
            let (at, bit) = position(unused.0);
            unused.1[at] |= bit;
            unused.0.to_be_bytes()
        };
        encode(&[&number[..], hmac::sign(&self.key, &number).as_ref()].concat())
    }

    pub(super) fn redeem(&self, nonce: &str) -> bool {
        let bytes = decode(nonce).unwrap_or_default();
        let signed =
            bytes.split_first_chunk::<8>().filter(|(number, mac)| hmac::verify(&self.key, *number, mac).is_ok());
        let Some(number) = signed.map(|(number, _)| u64::from_be_bytes(*number)) else { return false };
        let mut unused = self.unused.lock();
        let (at, bit) = position(number);
        let is_unused = unused.0.wrapping_sub(number) < WINDOW && unused.1[at] & bit != 0;
        if is_unused {
            unused.1[at] &= !bit;
        }
        is_unused
    }
}

fn position(number: u64) -> (usize, u8) {
    ((number % WINDOW / 8) as usize, 1 << (number % 8))
}

impl FromApp for Nonces {
    fn from_app(app: &App) -> Self {
        let mut key = [0; 32];
        app.barrier.entropy().fill(&mut key);
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, &key), unused: Mutex::new((0, vec![0; (WINDOW / 8) as usize])) }
    }
}

impl NodeState for Nonces {
    fn is_shared() -> bool {
        true
    }
}
