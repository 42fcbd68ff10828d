//! The audit records in a Kafka topic: all that the nodes wrote, unchanged, and in order.

use std::collections::BTreeMap;

use super::Verdict;

pub(crate) const DELIVERY: &str = "delivery";

/// Judges the `messages` of a topic, each with its partition and in that partition's order. Repetitions are allowed.
///
/// The topic must have every record of `due`, and only records of `written`.
pub(crate) fn check(due: &[String], written: &[String], messages: &[(&str, &str)], verdict: &mut Verdict) {
    let written: BTreeMap<_, _> = written.iter().map(|line| (position(line), line.as_str())).collect();
    let (mut delivered, mut newest) = (BTreeMap::new(), BTreeMap::new());
    for &(partition, line) in messages {
        let (stream, seq) = position(line);
        if written.get(&(stream, seq)) != Some(&line) {
            verdict.expect(DELIVERY, false, || format!("record {seq} of {stream} in the topic is in no audit file"));
        }
        if delivered.insert((stream, seq), line).is_none()
            && let Some(earlier) = newest.insert((partition, stream), seq).filter(|earlier| *earlier > seq)
        {
            verdict
                .expect(DELIVERY, false, || format!("record {seq} of {stream} first arrived after record {earlier}"));
        }
    }
    for (stream, seq) in due.iter().map(|line| position(line)) {
        let holds = delivered.contains_key(&(stream, seq));
        verdict.expect(DELIVERY, holds, || format!("the topic lacks record {seq} of {stream}"));
    }
}

/// Returns the stream and number of a record. Its fields are sorted, so these follow the nested ones of the same names.
fn position(line: &str) -> (&str, u64) {
    let field = |name: &str, end: char| line.rsplit_once(name).and_then(|(_, rest)| rest.split(end).next());
    let seq = field("\"seq\":", ',').and_then(|text| text.parse().ok());
    (field("\"stream\":\"", '"').unwrap_or_default(), seq.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_missing_changed_or_overtaken_record() {
        let line =
            |seq, event| format!(r#"{{"checkpoint":{{"seq":9}},"event":"{event}","seq":{seq},"stream":"a","v":1}}"#);
        let written = [line(1, "A"), line(2, "B"), line(3, "C")];
        let [one, two, three] = written.each_ref().map(String::as_str);
        let holds = |messages: &[(&str, &str)]| {
            let mut verdict = Verdict::default();
            check(&written[..2], &written, messages, &mut verdict);
            verdict.holds()
        };
        assert!(holds(&[("0", one), ("0", two), ("0", one), ("0", three)]) && holds(&[("0", two), ("1", one)]));
        assert!(!holds(&[("0", one), ("0", three)]));
        assert!(!holds(&[("0", two), ("0", one)]));
        assert!(!holds(&[("0", one), ("0", line(2, "X").as_str())]));
    }
}
