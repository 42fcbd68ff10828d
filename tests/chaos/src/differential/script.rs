//! Prints a difference, and its calls as commands for a shell.

use keyward_tests::replay::Step;

use super::compare::request_line;
use super::servers::Finding;

const START: &str = r#"# To repeat it, set VAULT_ADDR and a root VAULT_TOKEN for either server. It needs curl and jq.
RUN=r$(date +%s)
call() { curl -sS -w '%{stderr}%{http_code}\n' -H "X-Vault-Token: $1" -X "$2" "$VAULT_ADDR/v1/$3" "${@:4}"; }
"#;

/// The call and the ways in which its answers differ.
pub(super) fn difference(seed: u64, finding: &Finding) -> String {
    let request = finding.sent.last().map(request_line).unwrap_or_default();
    format!("DIFFERENCE (--seed {seed} --sequences 1)\n  {request}\n  {}\n", finding.lines.join("\n  "))
}

/// A bash script that sends the calls.
pub(super) fn commands(steps: &[Step]) -> String {
    let mut script = START.to_owned();
    for (number, step) in (1..).zip(steps) {
        let token = step.token.as_deref().unwrap_or("${VAULT_TOKEN}");
        let mut call = format!("call {} {} {}", quoted(token), step.method, quoted(&step.path));
        for (name, value) in &step.headers {
            call += &format!(" -H '{name}: {}'", value.as_str().unwrap_or_default());
        }
        if let Some(body) = &step.body {
            call += &format!(" -d {}", quoted(&body.to_string()));
        }
        if step.capture.is_empty() || number == steps.len() {
            script += &format!("{call}\n");
        } else {
            script += &format!("answer=$({call})\n");
            for (name, place) in &step.capture {
                script += &format!("{name}=$(jq -r --arg old \"${name}\" '.{place} // $old' <<<\"$answer\")\n");
            }
        }
        if step.path.starts_with("sys/mounts/") && step.method == "POST" && number < steps.len() {
            script += "sleep 1 # Vault sets up the mount\n";
        }
    }
    script
}

/// One word for the shell, in which only `${NAME}` is expanded.
fn quoted(text: &str) -> String {
    let literal =
        |text: &str| if text.is_empty() { String::new() } else { format!("'{}'", text.replace('\'', r"'\''")) };
    let mut parts = text.split("${");
    let mut word = literal(parts.next().unwrap_or_default());
    for (name, rest) in parts.filter_map(|part| part.split_once('}')) {
        word += &format!("\"${name}\"{}", literal(rest));
    }
    if word.is_empty() { "''".into() } else { word }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_variables_are_expanded() {
        assert_eq!(quoted(r#"{"a":"${RUN}-b's $c"}"#), r#"'{"a":"'"$RUN"'-b'\''s $c"}'"#);
        assert_eq!((quoted("${t1}"), quoted("")), (r#""$t1""#.to_owned(), "''".to_owned()));
    }
}
