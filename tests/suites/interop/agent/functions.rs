//! Template functions, compared byte for byte with HashiCorp's agent.

use keyward_tests::prerequisite;
use keyward_tests::server::ROOT;

use super::*;

/// Each is rendered to its own file. `$d` is the secret `db`, and `$s` has the strings that are hard to encode.
const TEMPLATES: &[&str] = &[
    "{{ $d | toYAML }}\n{{ $d.tables | toYAML }}\n{{ $d.user | toYAML }}\n{{ .Data | toYAML }}",
    "{{ $s | toYAML }}\n{{ range $s }}{{ toYAML . }}\n{{ sprig_list (sprig_list .) (sprig_dict . .) | toYAML }}\n{{ end }}",
    "{{ $d | toTOML }}\n{{ $s | toTOML }}\n{{ range $s }}{{ sprig_dict . 1 | toTOML }}\n{{ end }}{{ $d.hosts | toTOML }}",
    r#"{{ $s | toJSON }} {{ $s | toUnescapedJSON }} {{ $d | sprig_toPrettyJson }} {{ $d | sprig_toRawJson }} {{ $d.null | toJSON }}"#,
    r#"{{ $j := parseJSON `{"a":[1,2.5,1e30,1e-7]}` }}{{ toJSON $j }} {{ toYAML $j }} {{ toTOML $j }} {{ $j }} {{ index $j.a 0 | divide 2 }} {{ sprig_fromJson "[true]" }} {{ parseJSON "" }}"#,
    r#"{{ range $s }}{{ printf "%q %x" . . }} {{ len . }} {{ urlquery . }} {{ html . }} {{ sprig_quote . }} {{ toUpper . }}{{ end }} {{ js "<a'b>" }}"#,
    r#"{{ printf "%q %s %v %q %4s %x" $d.hosts $d.hosts $d.tables $d.pool $d.hosts $d.hosts }} {{ printf "%[2]s %[1]q %%" "a" "b" }}"#,
    r#"{{ printf "%+q %#q % x % X %5q %q %U %+v %#v" "é🔑" "a" "az" "az" "a" 65 65 $d.hosts $d.pool }} {{ printf "%#v" $d.hosts }}"#,
    r#"{{ printf "%5.1q %#.1q %#x %08s %-04s|%10s" "éa" "éa" "é" " é" "a" $d.port }}"#,
    r#"{{ printf "%05d %+d %x %#o %c %.2f %8.3e %g %v %t %*d|%-*d|%.1s %T %#v" 42 1 255 8 65 2.5 1234.5 0.5 0.00001 true 3 1 3 1 "ab" "a" "b" }} {{ print 1 2 "a" 3 }}{{ println 1 "a" }}"#,
    r#"{{ $d.user | regexReplaceAll "(a)(?P<x>n+)" "${x}-$1$$" }} {{ "é1 _" | regexReplaceAll `\w` "x" }} {{ "a{b}[c]<" | regexReplaceAll `{b}|[[\]]|\<` "" }} {{ "a.b" | regexReplaceAll `\Q.\E|x*` "-" }} {{ regexMatch `^[[:alpha:]\d]{2,3}$` $d.user }}"#,
    r#"{{ sprig_regexReplaceAll "a(.)" "abac" "$1" }} {{ sprig_regexReplaceAllLiteral "a" "ab" "$1" }} {{ sprig_regexFind "[0-9]+" "a12b3" }} {{ sprig_regexFindAll "[0-9]" "123" 2 }}"#,
    r#"{{ scratch.Set "a" 1 }}{{ scratch.SetX "a" 2 }}{{ scratch.Get "a" }} {{ scratch.Key "b" }} {{ if scratch.Get "b" }}x{{ end }}{{ $p := scratch }}{{ range $d.hosts }}{{ . | $p.MapSet "m" . }}{{ end }}{{ scratch.MapSetX "m" "a" 1 }}{{ scratch.MapValues "m" }} {{ scratch.Get "m" | toJSON }}"#,
    r#"{{ sprig_dict "a/b/c" 1 "a/d" "x" "e" $d.hosts "f/" 2 | explodeMap | toYAML }} {{ splitToMap "," "=" "a=1,b,c=2=3" }}"#,
    r#"{{ $n := sprig_dict "a" 2 "b" 2 "m" (sprig_dict "x" 2 "y" 2) "z" "" }}{{ mergeMap (sprig_dict "a" 1 "b" "" "m" (sprig_dict "x" 1) "z" 1) $n }} {{ mergeMapWithOverride (sprig_dict "a" 1 "m" (sprig_dict "x" 1 "w" 1) "z" 1) $n }} {{ sprig_merge (sprig_dict "a" 1) $n }} {{ sprig_mergeOverwrite (sprig_dict "a" 1) $n }}"#,
    r#"{{ $m := sprig_dict "a" 1 "b" 2 }}{{ $_ := sprig_set $m "c" 3 }}{{ $_ := sprig_unset $m "a" }}{{ $m }} {{ sprig_keys $m | sprig_sortAlpha }} {{ sprig_values (sprig_pick $m "b") }} {{ sprig_omit $m "b" }} {{ sprig_hasKey $d "null" }} {{ sprig_get $m "b" }} {{ sprig_dig "pool" "max" 0 $d }} {{ sprig_dig "x" "y" 0 $d }}"#,
    r#"{{ $l := sprig_list 1 "a" "" 1 }}{{ sprig_first $l }} {{ sprig_last $l }} {{ sprig_rest $l }} {{ sprig_initial $l }} {{ sprig_reverse $l }} {{ sprig_append $l 2 }} {{ sprig_prepend $l 2 }} {{ sprig_concat $l $d.hosts }} {{ sprig_compact $l }} {{ sprig_without $l 1 }} {{ sprig_uniq $l }} {{ sprig_has "a" $l }} {{ sprig_toStrings $l | join "," }} {{ sprig_join "," $l }} {{ slice $l 1 2 }} {{ slice "abc" 1 }}"#,
    r#"{{ $l := sprig_list "a" "c" }}{{ containsAll $l $d.hosts }} {{ containsAny $l $d.hosts }} {{ containsNone $l $d.hosts }} {{ containsNotAll $l $d.hosts }}"#,
    r#"{{ sprig_empty $d.x }} {{ sprig_coalesce $d.x "" "c" }} {{ sprig_ternary "a" "b" false }} {{ sprig_all 1 "" }} {{ sprig_any 1 "" }} {{ sprig_kindOf $d.port }} {{ sprig_kindIs "map" $d.pool }} {{ sprig_toString $d.hosts }}"#,
    r#"{{ $t := "ab cD-e_f o'x a.b 1a éß" }}{{ toTitle $t }} {{ sprig_title $t }} {{ toUpper $t }} {{ sprig_nospace "a b" }} {{ sprig_trimAll "ab" $t }} {{ sprig_contains "cD" $t }} {{ sprig_repeat 2 "ab" }} {{ sprig_trunc 2 $t }} {{ sprig_trunc -2 $t }} {{ sprig_substr 1 4 $t }} {{ sprig_squote "a" 1 }} {{ sprig_quote $d.port $d.hosts }} {{ sprig_cat "a" 1 }}"#,
    r#"{{ "a\n\nb\n" | sprig_indent 2 }}{{ $d.pool | toYAML | sprig_nindent 4 }} {{ sprig_splitList "," "a,,b" }} {{ (sprig_split "," "a,b")._1 }} {{ split "" "ab" }}"#,
    r#"{{ md5sum "a" }} {{ hmacSHA256Hex "message" "key" }} {{ sprig_sha256sum "a" }} {{ sprig_sha512sum "a" }} {{ "/w==" | base64Decode | printf "%q" }} {{ timestamp "2006" }}"#,
    r#"{{ 7 | multiply 2 }} {{ 7 | divide 2 }} {{ 7 | divide 2.0 }} {{ 7 | modulo 4 }} {{ minimum 1 2 }} {{ maximum 1 2.5 }} {{ parseFloat "1.5" | add 1 }} {{ parseUint "3" }} {{ parseInt "" }} {{ range loop 2 4 }}{{ . }}{{ end }} {{ range loop "2" }}{{ . }}{{ end }}"#,
    r#"{{ sprig_add $d.port "1" 2 }} {{ sprig_add1 1 }} {{ sprig_sub 5 2 }} {{ sprig_mul 2 3 }} {{ sprig_div 7 2 }} {{ sprig_mod 7 4 }} {{ sprig_min 3 1 }} {{ sprig_max 3 1 }} {{ sprig_int "0x10" }} {{ sprig_int64 2.7 }} {{ sprig_atoi "010" }} {{ sprig_float64 "1.5" }} {{ sprig_until 3 }}"#,
    r#"{{ range $i, $e := sprig_until 5 }}{{ if eq $i 1 }}{{ continue }}{{ else if gt $e 2 }}{{ break }}{{ end }}{{ $e }}{{ end }} {{ executeTemplate "t" $d.user | toUpper }} {{ $x := 1 }}{{ if true }}{{ $x := 2 }}{{ $x = 3 }}{{ end }}{{ $x }}"#,
    r#"{{ parseYAML "a: [1, 2.5, yes, 'no', ~, 0x10, 010, 1_000, 2001-01-02, 1e3, !!str 5, y]\nb: &x {c: d}\ne:\n  <<: *x\n  f: |\n    g\n" }} {{ parseYAML "" }} {{ (parseYAML "a: {b: 1}").a.b }} {{ parseYAML "a: {b: 1}" | toYAML }}"#,
    r#"{{ parseYAML "a: 1\na: 2\nb: {<<: [{c: 1}, {c: 2, d: 2}], d: 3}\ne: {f: 1, <<: {f: 2}}\n---\nz: 1" }} {{ parseYAML "[.5, +1, 08, 0b11, 1:30, inf, Null, OFF, 12345678901234567890]" }} {{ parseYAML "k:" }}"#,
    r#"{{ range split "|" "dbPassword|DB_PASSWORD|HTTPServer|db-pass word|http2xx|HTTP20xOK|Duration2m3s|Bld4Floor3rd|_a__b|userID|oauth2Token|key1|a/bC|éÉa|A1B2|./-a" }}{{ sprig_snakecase . }} {{ sprig_kebabcase . }} {{ end }}{{ sprig_quote $d.null }}"#,
    r#"{{ $d.user | writeToFile "side/file" "" "" "0710" }}{{ "b" | writeToFile "side/file" "" "" "0710" "append,newline" }}done"#,
];

/// Strings with ` ¦ ` between them.
const STRINGS: &str = " ¦ y ¦ No ¦ ~ ¦ null ¦ << ¦ 1 ¦ 010 ¦ 089 ¦ 0x1F ¦ 1_000 ¦ -1.5e3 ¦ 1e999 ¦ .5 ¦ . ¦ + ¦ -.inf ¦ 1.2.3 ¦ \
    12:30 ¦ 2001-1-2 ¦ 2001-13-01 ¦ 2001-01-02T03:04:05Z ¦ - ¦ -a ¦ - a ¦ ? ¦ :a ¦ a: ¦ a: b ¦ a:b ¦ a #b ¦ a#b ¦ --- ¦ *a ¦ \
    it's ¦ 'a' ¦ \"a\\ ¦ a,[b] ¦  a ¦ a  ¦ a\tb ¦ a\r\nb ¦ a\nb ¦ a\n ¦ a\n\n ¦ \n ¦ \na ¦  a\n b ¦ a \nb ¦ a\nb  ¦ é語 ¦ 🔑 ¦ \
    \u{a0} ¦ \u{85} ¦ \u{7f}\u{1b}\u{8}\u{c} ¦ <&> ¦ \u{10ff80}";

#[test]
fn functions_render_like_hashicorps_agent() {
    let Some(vault) = prerequisite::program("vault") else { return };
    let server = server();
    let db = json!({
        "user": "ann", "port": 5432, "ratio": 0.25, "large": 1_234_567.5, "off": false, "null": null, "none": [],
        "hosts": ["a", "b"], "mixed": ["a", 1, {"k": [1, 2]}, []], "tables": [{"a": 1, "c": "d"}, {"b": {"c": 2}}],
        "pool": {"max": 10, "empty": {}, "deep": {"er": "x"}}, "a10": 1, "a2": 1, "a_b": 1, "aB": 1, "A": 1, "a02": 1,
    });
    put(&server, "db", &db);
    let long = ["word ", "'it' ", "a\tb  ", "ab  "].map(|word| word.repeat(40) + "x");
    let strings = STRINGS.split(" ¦ ").chain(long.iter().map(String::as_str));
    put(&server, "strings", &strings.enumerate().map(|(at, text)| (format!("k{at}"), text)).collect());
    let start = r#"{{ define "t" }}<{{ . }}>{{ end }}{{ with secret "secret/db" }}{{ $d := .Data.data }}"#;
    let block = |(n, text)| {
        let contents =
            [start, r#"{{ with $t := secret "secret/strings" }}{{ $s := .Data.data }}"#, text, "{{ end }}{{ end }}"];
        json!({"destination": format!("out/{n}"), "contents": contents.concat()})
    };
    let config = json!({
        "vault": {"address": server.address, "retry": {"num_retries": -1}}, "exit_after_auth": true,
        "template": TEMPLATES.iter().copied().enumerate().map(block).collect::<Vec<_>>(),
        "template_config": {"exit_on_retry_failure": true},
        "auto_auth": {
            "method": {"type": "token_file", "config": {"token_file_path": "token"}},
            "sink": [{"type": "file", "config": {"path": "sink"}}],
        },
    });
    let [ours, theirs] = [binary(), &vault].map(|program| {
        let mut agent = Process::with(&[("agent.json", &config.to_string()), ("token", ROOT)]);
        agent.start(program, &["agent", "-config=agent.json"]);
        agent.expect_exit(0);
        agent
    });
    for (n, template) in TEMPLATES.iter().enumerate() {
        let name = format!("out/{n}");
        assert!(!ours.read(&name).is_empty(), "{template}");
        assert_eq!(ours.read(&name), theirs.read(&name), "{template}");
    }
    for agent in [ours, theirs] {
        assert_eq!((agent.read("side/file").as_str(), agent.mode("side/file")), ("annb\n", 0o710));
    }
}
