//! The signed request of an AWS login, and the response of STS.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_aws::{Arn, Caller, SignedRequest};
use keyward_model::Timestamp;

/// The lines of the input are the method, the URL, the body and the headers. As a whole it is a response or an ARN.
pub(crate) fn login(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut lines = text.splitn(4, '\n');
    let [method, url, body, headers] = [(); 4].map(|()| lines.next().unwrap_or_default());
    if let Ok(request) = SignedRequest::parse(method, &STANDARD.encode(url), &STANDARD.encode(body), headers, &[]) {
        assert!(request.check("a", Timestamp(0)).is_err() || request.check("b", Timestamp(0)).is_err());
    }
    drop(Caller::parse(bytes));
    if let Some(arn) = Arn::parse(&text) {
        assert_eq!(Arn::parse(&arn.canonical()), Some(Arn { session: None, ..arn }));
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    [
"POST\nhttps://sts.amazonaws.com/\nAction=GetCallerIdentity&Version=2011-06-15\n\
         {\"X-Amz-Date\":[\"19700101T000000Z\"],\"x-vault-aws-iam-server-id\":\"a\",\"Authorization\":\"AWS4-HMAC-SHA256 \
         Credential=A/1/us-east-1/sts/aws4_request, SignedHeaders=host;x-vault-aws-iam-server-id, Signature=1\"}",
"GET\nhttps://sts.amazonaws.com/?Action=GetCallerIdentity&X-Amz-Date=19700101T000000Z&\
         X-Amz-Credential=A/1/us-east-1/sts/aws4_request&X-Amz-SignedHeaders=host\n\n{}",
"<GetCallerIdentityResponse><GetCallerIdentityResult><Arn>arn:aws:iam::1:user/a</Arn><UserId>A:b</UserId>\
         <Account>1</Account></GetCallerIdentityResult></GetCallerIdentityResponse>",
"arn:aws:sts::123456789012:assumed-role/web/i-1",
].map(Vec::from).into()
}
