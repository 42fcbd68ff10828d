use super::*;

fn head(method: &str, target: &str) -> Result<Head, EarlyResponse> {
    Head::read(&Method::from_bytes(method.as_bytes()).unwrap(), &target.parse().unwrap())
}

#[test]
fn verbs_become_operations() {
    for (method, target, operation) in [
        ("GET", "/v1/a/b", Operation::Read),
        ("GET", "/v1/a/b?list=true", Operation::List),
        ("GET", "/v1/a/b?scan=1", Operation::Scan),
        ("LIST", "/v1/a/b", Operation::List),
        ("SCAN", "/v1/a", Operation::Scan),
        ("POST", "/v1/a", Operation::Update),
        ("PUT", "/v1/a", Operation::Update),
        ("PATCH", "/v1/a", Operation::Patch),
        ("DELETE", "/v1/a", Operation::Delete),
    ] {
        assert_eq!(head(method, target).unwrap().operation, operation, "{method} {target}");
    }
    assert_eq!(head("LIST", "/v1/a/b").unwrap().path, "a/b/");
    for (method, target) in [("get", "/v1/a"), ("BREW", "/v1/a"), ("TRACE", "/v1/a")] {
        assert!(matches!(head(method, target), Err(EarlyResponse::Refused(Refusal::UnknownVerb))));
    }
}

#[test]
fn normalises_paths() {
    assert_eq!(head("GET", "/v1/a%2Fb/c%20d").unwrap().path, "a/b/c d");
    for elsewhere in ["/v2/a", "/", "//", "//v2/a", "//host/v1/a", "/metrics/", "/metrics/a", "/v1metrics"] {
        assert!(matches!(head("GET", elsewhere), Err(EarlyResponse::NotApi)), "{elsewhere}");
    }
    for scraped in ["/metrics", "/metrics?x=1", "/v1/sys/metrics?format=prometheus"] {
        let head = head("GET", scraped).unwrap();
        assert_eq!((head.path.as_str(), head.query.as_str()), ("sys/metrics", "format=prometheus"), "{scraped}");
    }
    assert!(matches!(head("GET", "/v1/a%07"), Err(EarlyResponse::Unprintable)));
    assert!(matches!(head("GET", "/v1/a%C2%A0b"), Err(EarlyResponse::Unprintable)));
    for (raw, clean) in [
        ("/v1/a//b?x=1", "/v1/a/b?x=1"),
        ("/v1/a/./b", "/v1/a/b"),
        ("/v1/sys?a=1", "/v1/sys/?a=1"),
        ("/v1/a/../b/", "/v1/b/"),
        ("/v1/a/../../../b", "/b"),
        ("/v1//", "/v1/"),
        ("/v1/../", "/"),
        ("/v1/a//b%20c", "/v1/a/b%20c"),
        ("//v1/a?x=1", "/v1/a?x=1"),
        ("//v1//a/", "/v1/a/"),
        ("/./v1/a", "/v1/a"),
        ("//host/../v1/a", "/v1/a"),
    ] {
        match head("GET", raw) {
            Err(EarlyResponse::Redirect(to)) => assert_eq!(to, clean),
            other => unreachable!("{raw}: {other:?}"),
        }
    }
}

#[test]
fn rejects_malformed_escapes() {
    for target in ["/v1/a%", "/v1/a%2", "/v1/a%zz", "/v1/%%41", "/v1/a%2\u{20}"] {
        let Ok(target) = target.parse() else { continue };
        assert!(matches!(Head::read(&Method::GET, &target), Err(EarlyResponse::BadEscape)), "{target}");
    }
    assert_eq!(head("GET", "/v1/a%25zz").unwrap().path, "a%zz");
}

#[test]
fn validates_namespace_and_mfa_headers() {
    let with = |target: &str, name: &'static str, value: &'static str| {
        let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
        let source = IpAddr::from([127, 0, 0, 1]);
        head("GET", target).unwrap().with_body(Id::ZERO, Timestamp(0), headers, Bytes::new(), source)
    };
    for (value, is_other) in [("", false), ("root", false), ("/", false), ("/root/", false), ("n1", true)] {
        let request = with("/v1/a", "x-vault-namespace", value).unwrap();
        assert_eq!(request.namespace().is_some_and(|name| name != "default"), is_other, "{value}");
    }
    for target in ["/v1/sys/health", "/v1/sys/storage/raft/configuration"] {
        let refusal = with(target, "x-vault-namespace", "n1").unwrap_err();
        assert_eq!(refusal, Refusal::malformed("operation unavailable in namespaces"));
        for root in ["", "root", "/"] {
            assert!(with(target, "x-vault-namespace", root).is_ok(), "{root}");
        }
    }
    assert!(with("/v1/sys/seal-status", "x-vault-namespace", "n1").is_ok());
    for (value, valid) in [("a", true), ("a:b", true), ("a:", false), (":b", false), ("", true)] {
        assert_eq!(with("/v1/a", "x-vault-mfa", value).is_ok(), valid, "{value}");
    }
}

#[test]
fn a_token_is_presented_in_three_ways() {
    for (fields, presented) in [
        (&[("x-vault-token", "a")][..], Some("a")),
        (&[("authorization", "Bearer a")], Some("a")),
        (&[("authorization", "DPoP a")], Some("a")),
        (&[("authorization", "dpop  a ")], Some("a")),
        (&[("x-vault-token", ""), ("authorization", "DPoP a")], Some("a")),
        (&[("x-vault-token", "b"), ("authorization", "DPoP a")], Some("b")),
        (&[("authorization", "Basic a"), ("authorization", "DPoP a")], Some("a")),
        (&[("authorization", "DPoP")], None),
        (&[("authorization", "DPoP ")], None),
        (&[("authorization", "DPoPa b")], None),
        (&[("dpop", "a")], None),
    ] {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(*name, value.parse().unwrap());
        }
        assert_eq!(token(&headers), presented, "{fields:?}");
    }
}

#[test]
fn bad_list_flags_are_refused() {
    for target in ["/v1/a?list=maybe", "/v1/a?list=true&scan=true"] {
        assert!(matches!(head("GET", target), Err(EarlyResponse::Refused(Refusal::MalformedSilent))));
    }
    assert_eq!(head("GET", "/v1/a?list=false").unwrap().query, "list=false");
}

#[test]
fn only_a_guarded_request_limits_the_harm_and_a_misspelt_kind_is_refused() {
    let accepted = |fields: &[(&'static str, &'static str)]| {
        let headers =
            fields.iter().map(|&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let source = IpAddr::from([127, 0, 0, 1]);
        let request =
            head("POST", "/v1/a").unwrap().with_body(Id::ZERO, Timestamp(0), headers.collect(), Bytes::new(), source);
        request.map(|request| request.accepted().to_string()).map_err(|refusal| refusal.parts().status)
    };
    let guard = (keyward_api::error::GUARD_HEADER, "true");

    assert_eq!(accepted(&[]), Ok("true".to_owned()));
    assert_eq!(accepted(&[guard]), Ok("false".to_owned()));
    assert_eq!(accepted(&[guard, (FORCE_HEADER, "in-use"), (FORCE_HEADER, "drops")]), Ok("drops,in-use".to_owned()));
    assert_eq!(accepted(&[guard, (FORCE_HEADER, "drop")]), Err(400));
}
