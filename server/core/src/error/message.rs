//! The text of an error, with the code that tells clients the same.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use keyward_api::error::Code;

/// A text for the caller. It has a code if a client must tell this error from others of its kind.
#[derive(Clone)]
pub struct Message {
    text: Cow<'static, str>,
    code: Option<Code>,
}

impl Message {
    /// A constant text without a code.
    pub const fn new(text: &'static str) -> Self {
        Self { text: Cow::Borrowed(text), code: None }
    }

    /// A constant text with its code or cause.
    pub const fn constant(code: Code, text: &'static str) -> Self {
        Self { text: Cow::Borrowed(text), code: Some(code) }
    }

    /// A text with its code or cause, which must tell the caller no more than the text does.
    pub fn coded(code: Code, text: impl Into<Cow<'static, str>>) -> Self {
        Self { text: text.into(), code: Some(code) }
    }

    /// The same error in other words.
    #[must_use]
    pub fn reworded(&self, text: String) -> Self {
        Self { text: text.into(), code: self.code }
    }

    /// The text.
    pub fn into_owned(self) -> String {
        self.text.into_owned()
    }

    pub(super) fn code(&self) -> Option<Code> {
        self.code
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

/// Compares the texts, since a code follows from its text.
impl PartialEq for Message {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl PartialEq<str> for Message {
    fn eq(&self, other: &str) -> bool {
        self.text == other
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

impl From<Cow<'static, str>> for Message {
    fn from(text: Cow<'static, str>) -> Self {
        Self { text, code: None }
    }
}

impl From<&'static str> for Message {
    fn from(text: &'static str) -> Self {
        Self::new(text)
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Cow::<str>::Owned(text).into()
    }
}

impl From<Message> for String {
    fn from(message: Message) -> Self {
        message.into_owned()
    }
}

impl From<Message> for Box<str> {
    fn from(message: Message) -> Self {
        message.text.into()
    }
}
