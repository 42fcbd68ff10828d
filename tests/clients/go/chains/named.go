package main

import (
	"crypto"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/asn1"
	"fmt"
	"slices"
	"time"
)

// A namedCase changes a valid chain of a root, one intermediate and a leaf.
type namedCase struct {
	name   string
	change func(*chain)
}

func namedCases() []namedCase {
	return slices.Concat(extensionCases(), nameCases(), encodingCases(), keyCases(), pathCases())
}

// onRoot, onIntermediate and onLeaf set a critical extension.
func onRoot(id int, value []byte) func(*chain) {
	return func(c *chain) { c.cas[0].set(id, true, value) }
}

func onIntermediate(id int, value []byte) func(*chain) {
	return func(c *chain) { c.cas[1].set(id, true, value) }
}

func onLeaf(id int, value []byte) func(*chain) {
	return func(c *chain) { c.leaf.set(id, true, value) }
}

func extensionCases() []namedCase {
	required := func(ofLeaf, mappings []byte) func(*chain) {
		return func(c *chain) {
			c.cas[1].set(policies, true, sequence(each(policy(1)))).set(policyMappings, true, mappings)
			c.cas[1].set(policyConstraints, true, sequence(requireExplicit(0))).set(inhibitAnyPolicy, true, marshal(0))
			c.leaf.set(policies, true, sequence(each(ofLeaf)))
		}
	}
	return []namedCase{
		{"plain", func(*chain) {}},
		{"intermediate without keyCertSign", onIntermediate(keyUsage, signOnly)},
		{"root without keyCertSign", onRoot(keyUsage, signOnly)},
		{"intermediate without key usage", onIntermediate(keyUsage, nil)},
		{"intermediate with an empty key usage", onIntermediate(keyUsage, []byte{3, 1, 0})},
		{"intermediate without basic constraints", onIntermediate(basicConstraints, nil)},
		{"leaf that is a CA", onLeaf(basicConstraints, sequence(yes))},
		{"root with a path length of 0", onRoot(basicConstraints, sequence(yes, marshal(0)))},
		{"root with a path length of 1", onRoot(basicConstraints, sequence(yes, marshal(1)))},
		{"leaf for any usage", onLeaf(extKeyUsage, sequence(anyUsage))},
		{"intermediate for any usage", onIntermediate(extKeyUsage, sequence(anyUsage))},
		{"intermediate for servers only", onIntermediate(extKeyUsage, sequence(serverAuth))},
		{"root for servers only", onRoot(extKeyUsage, sequence(serverAuth))},
		{"critical policies", onLeaf(policies, sequence(each(policy(1))))},
		{"required policy", required(policy(1), nil)},
		{"required policy is mapped", required(policy(2), sequence(sequence(policy(1), policy(2))))},
		{"required policy is missing", required(policy(2), nil)},
		{"anyPolicy is inhibited", required(anyPolicy, nil)},
		{"repeated policy", onLeaf(policies, sequence(each(policy(1), policy(1))))},
		{"unknown critical extension", onLeaf(unknownExtension, null)},
		{"root with an unknown critical extension", onRoot(unknownExtension, null)},
		{"critical subject key identifier", onLeaf(subjectKeyID, marshal([]byte{1}))},
		{"malformed CRL distribution points", onLeaf(crlPoints, null)},
		{"malformed extended key usage", onLeaf(extKeyUsage, null)},
		{"malformed basic constraints", onLeaf(basicConstraints, null)},
		{"repeated extension", func(c *chain) { c.cas[1].extensions = append(c.cas[1].extensions, c.cas[1].extensions[0]) }},
	}
}

func nameCases() []namedCase {
	under := func(subtrees []byte, names ...[]byte) func(*chain) {
		return func(c *chain) {
			c.cas[1].set(nameConstraints, true, sequence(subtrees))
			c.leaf.set(altNames, false, sequence(names...))
		}
	}
	var many [][]byte
	for number := range 600 {
		many = append(many, dns(fmt.Sprint("n", number)))
	}
	domain, web := permitted(uri("example.org")), dns("web.example.org")
	return []namedCase{
		{"SPIFFE ID", under(domain, uri("spiffe://example.org/web"), web)},
		{"SPIFFE ID of another trust domain", under(domain, uri("spiffe://other.org/web"))},
		{"SPIFFE ID with the trust domain as user", under(domain, uri("spiffe://example.org@other.org/web"))},
		{"SPIFFE ID with a backslash", under(domain, uri(`spiffe://other.org\@example.org/web`))},
		{"SPIFFE ID with an escaped host", under(excluded(uri("example.org")), uri("spiffe://%65xample.org/web"))},
		{"URI with a final dot and a port", onLeaf(altNames, sequence(uri("https://example.org.:8443/")))},
		{"URI with a final dot under constraints", under(excluded(uri("example.org")), uri("https://example.org.:8443/"))},
		{"URN under constraints", under(permitted(dns("example.org")), web, uri("urn:uuid:1"))},
		{"permitted DNS name", under(permitted(dns("example.org")), web)},
		{"wildcard over an excluded name", under(excluded(web), dns("*.example.org"))},
		{"permitted email address", under(permitted(email("ann@example.org")), email("ann@EXAMPLE.org"))},
		{"quoted form of an excluded email address", under(excluded(email("ann@example.org")), email(`"a\nn"@example.org`))},
		{"permitted IP address", under(permitted(network("10.0.0.0/8")), ip("10.1.2.3"))},
		{"IP constraint with a gap in its mask", under(permitted(tagged(7, false, []byte{10, 0, 0, 0, 255, 0, 255, 0})), web)},
		{"URI constraint that is an address", under(permitted(uri("10.0.0.1")), web)},
		{"malformed list of subtrees", under(tagged(0, true, null), web)},
		{"no subtrees", under(nil, web)},
		{"critical constraint on directory names", under(permitted(directoryName), web)},
		{"600 names under 600 constraints", under(permitted(many...), many...)},
		{"critical alternative names of other forms", onLeaf(altNames, sequence(directoryName))},
	}
}

func encodingCases() []namedCase {
	named := func(tag int, value string) func(*chain) {
		return func(c *chain) { c.leaf.subject = commonName(tag, value) }
	}
	with := func(more []byte) func(*chain) {
		return func(c *chain) { c.leaf.subject = sequence(attribute(3, asn1.TagUTF8String, "leaf"), more) }
	}
	return []namedCase{
		{"BMPString", named(asn1.TagBMPString, "\x00w\x00\xe9\x00b\x20\xac")},
		{"BMPString with a terminator", named(asn1.TagBMPString, "\x00w\x00\x00")},
		{"BMPString with surrogates", named(asn1.TagBMPString, "\xd8\x3d\xde\x00")},
		{"BMPString of odd length", named(asn1.TagBMPString, "\x00w\x00")},
		{"T61String", named(asn1.TagT61String, "m\xfcller")},
		{"IA5String", named(asn1.TagIA5String, "ann@example.org")},
		{"IA5String that is not ASCII", named(asn1.TagIA5String, "müller")},
		{"NumericString", named(asn1.TagNumericString, "12 34")},
		{"PrintableString", named(asn1.TagPrintableString, "*.example.org")},
		{"PrintableString with an underscore", named(asn1.TagPrintableString, "web_1")},
		{"UniversalString", named(28, "\x00\x00\x00w")},
		{"invalid UTF8String", named(asn1.TagUTF8String, "\xff")},
		{"two common names", with(attribute(3, asn1.TagBMPString, "\x00w"))},
		{"common name after an empty part", with(append([]byte{0x31, 0}, attribute(3, asn1.TagUTF8String, "last")...))},
		{"common name after a malformed part", with(slices.Concat(null, attribute(3, asn1.TagUTF8String, "last")))},
		{"bit string in the subject", with(attribute(45, asn1.TagBitString, "\x00\x01"))},
		{"CA named by a BMPString", func(c *chain) { c.cas[1].subject = commonName(asn1.TagBMPString, "\x00c\x00a") }},
		{"issuer in another encoding", func(c *chain) {
			c.leaf.issuer = c.cas[1].reissue(nil)
			c.leaf.issuer.subject = commonName(asn1.TagPrintableString, "ca1")
		}},
		{"negative serial number", func(c *chain) { c.leaf.negativeSerial = true }},
		{"leaf of version 1", func(c *chain) { c.leaf.version1 = true }},
		{"intermediate of version 1", func(c *chain) { c.cas[1].version1, c.cas[1].extensions = true, nil }},
		{"root of version 1", func(c *chain) { c.cas[0].version1, c.cas[0].extensions = true, nil }},
		{"expiry after 2049", func(c *chain) { c.leaf.notAfter = 100 * 365 * 24 * time.Hour }},
	}
}

func keyCases() []namedCase {
	signed := func(key crypto.Signer, how *algorithm) func(*chain) {
		return func(c *chain) { c.cas[1].key, c.leaf.algorithm = key, how }
	}
	ofLeaf := func(key crypto.Signer) func(*chain) { return func(c *chain) { c.leaf.key = key } }
	rsaKey, edKey := must(rsa.GenerateKey(rand.Reader, 2048)), ed25519.NewKeyFromSeed(make([]byte, 32))
	return []namedCase{
		{"CA with RSA", signed(rsaKey, nil)},
		{"CA with RSA-PSS", signed(rsaKey, pss(null))},
		{"CA with RSA-PSS without hash parameters", signed(rsaKey, pss(nil))},
		{"CA with RSA of 1024 bits", signed(must(rsa.GenerateKey(rand.Reader, 1024)), nil)},
		{"CA with P-224", signed(ecKey(elliptic.P224()), nil)},
		{"CA with P-384", signed(ecKey(elliptic.P384()), nil)},
		{"CA with P-521", signed(ecKey(elliptic.P521()), &algorithm{sequence(oid(1, 2, 840, 10045, 4, 3, 4)), crypto.SHA512})},
		{"CA with Ed25519", signed(edKey, nil)},
		{"signed with SHA-1", signed(rsaKey, &algorithm{sequence(oid(1, 2, 840, 113549, 1, 1, 5), null), crypto.SHA1})},
		{"root signed with SHA-1", func(c *chain) {
			c.cas[0].algorithm = &algorithm{sequence(oid(1, 2, 840, 10045, 4, 1)), crypto.SHA1}
		}},
		{"signed by another key", func(c *chain) { c.leaf.issuer = newCA("ca1", nil) }},
		{"leaf with RSA", ofLeaf(rsaKey)},
		{"leaf with P-521", ofLeaf(ecKey(elliptic.P521()))},
		{"leaf with Ed25519", ofLeaf(edKey)},
	}
}

func pathCases() []namedCase {
	return []namedCase{
		{"intermediate is not sent", func(c *chain) { c.sent = nil }},
		{"intermediate is trusted", func(c *chain) { c.trusted, c.sent = c.sent, nil }},
		{"leaf is trusted", func(c *chain) { c.trusted = []*cert{c.leaf} }},
		{"unordered, with the root and a stranger", func(c *chain) { c.sent = []*cert{c.cas[0], newCA("x", nil), c.cas[1]} }},
		{"cross-signed, with an expired alternative", func(c *chain) {
			old := newCA("old", nil)
			expired := c.cas[0].reissue(old)
			expired.notAfter = -time.Minute
			c.trusted, c.sent = []*cert{old}, []*cert{expired, c.cas[1], c.cas[0].reissue(old)}
		}},
		{"new key of the root", func(c *chain) {
			old := newCA("ca0", nil)
			c.trusted, c.sent = []*cert{old}, append(c.sent, c.cas[0].reissue(old))
		}},
		{"CAs that all certify each other", func(c *chain) {
			c.leaf.issuer, c.sent = newCA("ca0", nil), nil
			for number := range 7 {
				c.sent = append(c.sent, c.cas[0].reissue(c.cas[0]).set(altNames, false, sequence(dns(fmt.Sprint("n", number)))))
			}
		}},
	}
}
