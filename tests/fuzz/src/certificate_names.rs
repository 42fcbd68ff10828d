//! Certificate requests, host names and URIs, as a PKI role reads them.

/// Checks that a role for one domain allows no name outside it.
pub fn certificate_names(bytes: &[u8]) {
    for name in keyward_pki::names_allowed_below("example.com", bytes).unwrap_or_default() {
        assert!(name.to_ascii_lowercase().ends_with(".example.com"), "{name:?}");
        assert!(name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"*-.".contains(&byte)), "{name:?}");
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    // From OpenSSL.
    let request = "3081c8307c02010030183116301406035504030c0d612e6578616d706c652e636f6d302a300506032b6570032100fdea8f20\
        a35deed9e312ab1324cbe1a8ecec2dc252495ba9b4631664a198098ea031302f06092a864886f70d01090e31223020301e06\
        03551d1104173015820d2a2e6578616d706c652e636f6d87040a000001300506032b6570034100549ec821c279f5babd5329\
        ae7c3c90e073e54d360417a2a2298639f12ba29c8ad6cf8882f6c3584aa2410c8b748343149b26eb265c1fd6677b04ebdb18\
        6e8603";
    let texts = ["w*.é.xn--9ca.example.com", "https://u@a.example.com:1/%41?q#f", "a://[::1]:1/"];
    hex::decode(request).into_iter().chain(texts.map(Vec::from)).collect()
}
