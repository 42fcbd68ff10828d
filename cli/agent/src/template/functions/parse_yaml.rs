//! Reads the first document of a YAML text, with the types that Go's `yaml.v2` gives its values.

use std::collections::BTreeMap;

use keyward_model::text::without_mark;
use saphyr_parser::{Event, Parser, ScalarStyle};
use zeroize::Zeroizing;

use super::Outcome;
use super::numbers::integer_literal;
use crate::template::NESTING_MAX;
use crate::template::format::display;
use crate::template::text::Text;
use crate::template::value::{Kind, Value, check_value_size};

/// The parser's own messages may quote the text.
const MALFORMED: &str = "the text is not YAML";

pub(super) fn parse(text: &str) -> Outcome {
    if text.is_empty() {
        return Ok(Value::map(Kind::Plain, []));
    }

    // The parser would stop at a NUL.
    if text.contains(|c: char| c.is_ascii_control() && !matches!(c, '\t' | '\n' | '\r')) {
        return Err(MALFORMED.into());
    }

    let parser = Parser::new_from_str(without_mark(text));
    let mut events = parser.map_while(Result::ok).map(|(event, _)| event);
    let mut reader = Reader { events: &mut events, anchors: BTreeMap::new(), alias_bytes: 0 };
    loop {
        match reader.event()? {
            Event::StreamStart | Event::DocumentStart(_) => {}
            Event::StreamEnd => return Ok(Value::Null),
            event => {
                let value = reader.node(event, 0)?;
                return reader.event().map(|_| value);
            }
        }
    }
}

struct Reader<'a, 'text> {
    events: &'a mut dyn Iterator<Item = Event<'text>>,
    anchors: BTreeMap<usize, Value>,
    /// The total size of what the aliases stand for.
    alias_bytes: usize,
}

impl<'text> Reader<'_, 'text> {
    fn event(&mut self) -> Result<Event<'text>, String> {
        self.events.next().ok_or_else(|| MALFORMED.into())
    }

    fn node(&mut self, event: Event<'text>, depth: usize) -> Outcome {
        if depth > NESTING_MAX {
            return Err(format!("a value has more than {NESTING_MAX} levels"));
        }

        let (value, anchor) = match event {
            Event::Alias(anchor) => {
                let value = self.anchors.get(&anchor).ok_or(MALFORMED)?.clone();
                self.alias_bytes += value.size()?;
                return check_value_size(self.alias_bytes).map(|()| value);
            }
            Event::Scalar(_, _, _, Some(tag)) if tag.is_yaml_core_schema() && tag.suffix != "str" => {
                return Err("of YAML's own tags, a value may have only `!!str`".into());
            }
            Event::Scalar(text, ScalarStyle::Plain, anchor, None) => (plain(&text), anchor),
            Event::Scalar(text, _, anchor, _) => (Value::Text(Text::from_bytes(text.as_bytes())), anchor),
            Event::SequenceStart(anchor, _) => (self.list(depth + 1)?, anchor),
            Event::MappingStart(anchor, _) => (self.map(depth + 1)?, anchor),
            _ => return Err(MALFORMED.into()),
        };
        self.anchors.insert(anchor, value.clone());
        Ok(value)
    }

    fn list(&mut self, depth: usize) -> Outcome {
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd => return Ok(Value::List(items.into())),
                event => items.push(self.node(event, depth)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Outcome {
        let mut members = BTreeMap::new();
        loop {
            let event = self.event()?;
            if event == Event::MappingEnd {
                return Ok(Value::map(Kind::Plain, members));
            }

            let is_merge = matches!(&event, Event::Scalar(text, ScalarStyle::Plain, ..) if &**text == "<<");
            let key = self.node(event, depth)?;
            let value = self.event().and_then(|event| self.node(event, depth))?;
            if is_merge {
                // Of several maps, the first takes precedence.
                for source in value.list().unwrap_or(std::slice::from_ref(&value)).iter().rev() {
                    members.extend(source.as_map()?.members());
                }
            } else if matches!(key, Value::List(_) | Value::Map(_)) {
                return Err("a key is a list or a map".into());
            } else {
                members.insert(display(&key)?, value);
            }
        }
    }
}

/// A value without quotes.
fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => return Value::Bool(true),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Value::Bool(false);
        }
        _ => {}
    }

    let digits = Zeroizing::new(text.replace('_', ""));
    let whole =
        |number: i128| i64::try_from(number).map_or_else(|_| Value::Number(Text::new(number.to_string())), Value::Int);
    let number = integer_literal(&digits).map(whole).or_else(|| Value::parse_number(&digits));
    number.filter(|_| !text.starts_with('_')).unwrap_or_else(|| Value::Text(Text::from_bytes(text)))
}
