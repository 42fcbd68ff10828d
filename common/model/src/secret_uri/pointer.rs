//! The parts of `name#key?selector`, in a URI and in a plain path.

/// A secret's name, and the key and version that follow it. Nothing is decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pointer<'a> {
    /// The text before the first `#` or `?`.
    pub name: &'a str,
    /// The text after `#`.
    pub key: Option<&'a str>,
    /// The text after `?`.
    pub query: Option<&'a str>,
}

impl<'a> Pointer<'a> {
    /// Splits a text that has its key and its query in either order.
    pub fn split(text: &'a str) -> Self {
        let (before, query) = cut(text, '?');
        let (name, key) = cut(before, '#');
        match (key, query.map(|query| cut(query, '#'))) {
            (None, Some((query, key))) => Self { name, key, query: Some(query) },
            _ => Self { name, key, query },
        }
    }

    /// `version` or `alias`, with its value. `None` if there is no query, or another one.
    pub fn selector(&self) -> Option<(&'static str, &'a str)> {
        match self.query?.split_once('=')? {
            (_, "") => None,
            ("version", number) => Some(("version", number)),
            ("alias", name) => Some(("alias", name)),
            _ => None,
        }
    }
}

fn cut(text: &str, mark: char) -> (&str, Option<&str>) {
    text.split_once(mark).map_or((text, None), |(before, after)| (before, Some(after)))
}
