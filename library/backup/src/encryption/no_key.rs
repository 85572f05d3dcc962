//! A stub of the key type for builds without the feature `encryption`. It cannot be constructed.

use crate::point::SettingError;

#[derive(Clone)]
pub(super) enum Key {}

impl Key {
    pub(super) fn new(_: &[u8]) -> Result<Key, SettingError> {
        Err(SettingError::new("this program was built without the Cargo feature `encryption`"))
    }

    pub(super) fn id(&self) -> u64 {
        match *self {}
    }

    pub(super) fn seal(&self, _: &[u8], _: &[u8], _: &mut Vec<u8>, _: usize) {
        match *self {}
    }

    pub(super) fn open(&self, _: &[u8], _: &[u8], _: &mut [u8]) -> Option<usize> {
        match *self {}
    }
}
