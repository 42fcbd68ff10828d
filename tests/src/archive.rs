//! Unpacks and packs backup archives, independently of the server's code.

use std::io::Read as _;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};

/// The name and the content of a member.
pub type Member = (String, Vec<u8>);

/// The members of a gzipped tar.
pub fn members(file: &[u8]) -> Vec<Member> {
    let mut members = Vec::new();
    for entry in tar::Archive::new(GzDecoder::new(file)).entries().unwrap() {
        let (mut entry, mut content) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut content).unwrap();
        members.push((entry.path().unwrap().display().to_string(), content));
    }
    members
}

/// Returns a gzipped tar of `members`, with `SHA256SUMS` computed over the members before it.
pub fn pack(members: &[Member]) -> Vec<u8> {
    let (mut tar, mut sums) = (tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast())), String::new());
    for (name, content) in members {
        let content = if name == "SHA256SUMS" { sums.as_bytes() } else { content };
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        tar.append_data(&mut header, name, content).unwrap();
        sums += &format!("{}  {name}\n", hex::encode(Sha256::digest(content)));
    }
    tar.into_inner().unwrap().finish().unwrap()
}
