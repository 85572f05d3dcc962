//! The laboratory's engine as a WebAssembly module that imports nothing. `page/engine.js` is the
//! other side.
//!
//! The page writes a question into a buffer of the module, and finds the response in the same
//! buffer. Both are JSON: `["run", [["scene", "old-leader"]]]` is answered by `{"Ok": recording}`
//! or `{"Err": "why"}`.
#![warn(missing_docs)]
// There is no unsafe block here. The lint cannot be forbidden only because it also counts a name
// that is exported.

use std::cell::RefCell;

use tenure_lab::Question;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Gives the buffer this length, and returns where it is.
#[unsafe(no_mangle)]
pub extern "C" fn tenure_buffer(bytes: usize) -> *mut u8 {
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(bytes, 0);
        buffer.as_mut_ptr()
    })
}

/// Replaces the question in the buffer by its response, and returns the length of that.
#[unsafe(no_mangle)]
pub extern "C" fn tenure_ask() -> usize {
    let question = serde_json::from_slice::<(Question, Vec<(String, String)>)>(&BUFFER.take());
    let (question, fields) = question.expect("the page asks as described above");
    let response = match question.respond(&fields) {
        Ok(json) => format!(r#"{{"Ok":{json}}}"#),
        Err(why) => serde_json::json!({ "Err": why.to_string() }).to_string(),
    };
    BUFFER.set(response.into_bytes());
    BUFFER.with_borrow(Vec::len)
}
