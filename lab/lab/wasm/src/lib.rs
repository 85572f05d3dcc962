//! The laboratory's engine as a WebAssembly module without imports. Its caller is `page/engine.js`.
//!
//! The page writes a query into the module's buffer, and reads the response from the same buffer.
//! Both are JSON: the response to `["run", [["scene", "old-leader"]]]` is `{"Ok": recording}` or
//! `{"Err": "why"}`.
#![warn(missing_docs)]
// This crate has no unsafe block. It cannot forbid `unsafe_code` only because that lint also covers
// `no_mangle` exports.

use std::cell::RefCell;

use tenure_lab::PageQuery;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Resizes the buffer through which JavaScript exchanges queries and responses with this module to
/// `bytes` bytes, and returns its address.
#[unsafe(no_mangle)]
pub extern "C" fn tenure_buffer(bytes: usize) -> *mut u8 {
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(bytes, 0);
        buffer.as_mut_ptr()
    })
}

/// Executes the JSON query that JavaScript has written to the module's buffer. Replaces the query
/// with the JSON response, and returns the response's length in bytes.
#[unsafe(no_mangle)]
pub extern "C" fn tenure_ask() -> usize {
    let question = serde_json::from_slice::<(PageQuery, Vec<(String, String)>)>(&BUFFER.take());
    let (question, fields) = question.expect("the page asks as described above");
    let response = match question.respond(&fields) {
        Ok(json) => format!(r#"{{"Ok":{json}}}"#),
        Err(why) => serde_json::json!({ "Err": why.to_string() }).to_string(),
    };
    BUFFER.set(response.into_bytes());
    BUFFER.with_borrow(Vec::len)
}
