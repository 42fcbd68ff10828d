// Certificates are encoded here, because x509.CreateCertificate refuses many of the forms under test.

package main

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Extensions below 2.5.29.
const (
	subjectKeyID      = 14
	keyUsage          = 15
	altNames          = 17
	basicConstraints  = 19
	nameConstraints   = 30
	crlPoints         = 31
	policies          = 32
	policyMappings    = 33
	policyConstraints = 36
	extKeyUsage       = 37
	inhibitAnyPolicy  = 54
	unknownExtension  = 99
)

var (
	clientAuth, serverAuth = oid(1, 3, 6, 1, 5, 5, 7, 3, 2), oid(1, 3, 6, 1, 5, 5, 7, 3, 1)
	anyUsage, anyPolicy    = oid(2, 5, 29, 37, 0), oid(2, 5, 29, 32, 0)
	certSign, signOnly     = []byte{3, 2, 1, 6}, []byte{3, 2, 7, 0x80}
	null, yes              = []byte{5, 0}, []byte{1, 1, 0xff}
	directoryName          = tagged(4, true, commonName(asn1.TagUTF8String, "leaf"))
	serials                int
)

type extension struct {
	id       int
	critical bool
	value    []byte
}

type algorithm struct {
	id      []byte
	options crypto.SignerOpts
}

type cert struct {
	subject             []byte
	key                 crypto.Signer
	issuer              *cert
	notBefore, notAfter time.Duration // from now
	extensions          []extension
	algorithm           *algorithm // nil for the usual one of the issuer's key
	version1            bool
	negativeSerial      bool
	der                 []byte
}

type chain struct {
	cas           []*cert // from the root down
	leaf          *cert
	trusted, sent []*cert
}

func newChain(intermediates int) *chain {
	c := &chain{cas: []*cert{newCA("ca0", nil)}}
	for at := range intermediates {
		c.cas = append(c.cas, newCA(fmt.Sprint("ca", at+1), c.cas[at]))
	}
	c.leaf, c.trusted, c.sent = newCert("leaf", c.cas[intermediates]), []*cert{c.cas[0]}, slices.Clone(c.cas[1:])
	slices.Reverse(c.sent)
	return c
}

// newCert returns a certificate without extensions, self-signed if issuer is nil.
func newCert(name string, issuer *cert) *cert {
	c := &cert{subject: commonName(asn1.TagUTF8String, name), key: ecKey(elliptic.P256()), issuer: issuer}
	c.notBefore, c.notAfter = -time.Hour, time.Hour
	if issuer == nil {
		c.issuer = c
	}
	return c
}

func newCA(name string, issuer *cert) *cert {
	return newCert(name, issuer).set(basicConstraints, true, sequence(yes)).set(keyUsage, true, certSign)
}

// reissue returns another certificate for the same subject and key.
func (c *cert) reissue(issuer *cert) *cert {
	other := *c
	other.issuer, other.extensions = issuer, slices.Clone(c.extensions)
	return &other
}

// set replaces an extension; a nil value removes it.
func (c *cert) set(id int, critical bool, value []byte) *cert {
	c.extensions = slices.DeleteFunc(c.extensions, func(e extension) bool { return e.id == id })
	if value != nil {
		c.extensions = append(c.extensions, extension{id, critical, value})
	}
	return c
}

func (c *cert) sign() []byte {
	if c.der != nil {
		return c.der
	}
	serials++
	serial, how := serials, c.algorithm
	if c.negativeSerial {
		serial = -serial
	}
	if how == nil {
		how = usualAlgorithm(c.issuer.key)
	}
	var version, extensions []byte
	for _, e := range c.extensions {
		var critical []byte
		if e.critical {
			critical = yes
		}
		extensions = append(extensions, sequence(oid(2, 5, 29, e.id), critical, marshal(e.value))...)
	}
	if extensions != nil {
		extensions = tagged(3, true, sequence(extensions))
	}
	if !c.version1 {
		version = tagged(0, true, marshal(2))
	}
	validity := sequence(marshal(now.Add(c.notBefore).UTC()), marshal(now.Add(c.notAfter).UTC()))
	key := must(x509.MarshalPKIXPublicKey(c.key.Public()))
	signed := sequence(version, marshal(serial), how.id, c.issuer.subject, validity, c.subject, key, extensions)
	signature := must(crypto.SignMessage(c.issuer.key, rand.Reader, signed, how.options))
	c.der = sequence(signed, how.id, marshal(asn1.BitString{Bytes: signature, BitLength: 8 * len(signature)}))
	return c.der
}

func usualAlgorithm(key crypto.Signer) *algorithm {
	switch key.(type) {
	case *rsa.PrivateKey:
		return &algorithm{sequence(oid(1, 2, 840, 113549, 1, 1, 11), null), crypto.SHA256}
	case ed25519.PrivateKey:
		return &algorithm{sequence(oid(1, 3, 101, 112)), crypto.Hash(0)}
	}
	return &algorithm{sequence(oid(1, 2, 840, 10045, 4, 3, 2)), crypto.SHA256}
}

// pss is RSASSA-PSS with SHA-256, whose identifier has the given parameters.
func pss(parameters []byte) *algorithm {
	hash := sequence(oid(2, 16, 840, 1, 101, 3, 4, 2, 1), parameters)
	mask := sequence(oid(1, 2, 840, 113549, 1, 1, 8), hash)
	id := sequence(oid(1, 2, 840, 113549, 1, 1, 10), sequence(tagged(0, true, hash), tagged(1, true, mask), tagged(2, true, marshal(32))))
	return &algorithm{id, &rsa.PSSOptions{SaltLength: 32, Hash: crypto.SHA256}}
}

func ecKey(curve elliptic.Curve) crypto.Signer { return must(ecdsa.GenerateKey(curve, rand.Reader)) }

func marshal(value any) []byte { return must(asn1.Marshal(value)) }

func oid(parts ...int) []byte { return marshal(asn1.ObjectIdentifier(parts)) }

func sequence(parts ...[]byte) []byte {
	return marshal(asn1.RawValue{Tag: asn1.TagSequence, IsCompound: true, Bytes: bytes.Join(parts, nil)})
}

func tagged(tag int, compound bool, content []byte) []byte {
	return marshal(asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: tag, IsCompound: compound, Bytes: content})
}

// attribute is a relative distinguished name with one attribute below 2.5.4.
func attribute(id, tag int, value string) []byte {
	pair := sequence(oid(2, 5, 4, id), marshal(asn1.RawValue{Tag: tag, Bytes: []byte(value)}))
	return marshal(asn1.RawValue{Tag: asn1.TagSet, IsCompound: true, Bytes: pair})
}

func commonName(tag int, value string) []byte { return sequence(attribute(3, tag, value)) }

func email(text string) []byte { return tagged(1, false, []byte(text)) }
func dns(text string) []byte   { return tagged(2, false, []byte(text)) }
func uri(text string) []byte   { return tagged(6, false, []byte(text)) }
func ip(text string) []byte    { return tagged(7, false, netip.MustParseAddr(text).AsSlice()) }

func network(text string) []byte {
	prefix := netip.MustParsePrefix(text)
	return tagged(7, false, append(prefix.Addr().AsSlice(), net.CIDRMask(prefix.Bits(), prefix.Addr().BitLen())...))
}

// each wraps every value in a SEQUENCE, as subtrees and policies are.
func each(values ...[]byte) (wrapped []byte) {
	for _, value := range values {
		wrapped = append(wrapped, sequence(value)...)
	}
	return wrapped
}

func permitted(bases ...[]byte) []byte { return tagged(0, true, each(bases...)) }
func excluded(bases ...[]byte) []byte  { return tagged(1, true, each(bases...)) }
func policy(number int) []byte         { return oid(1, 2, 3, number) }
func requireExplicit(skip int) []byte  { return tagged(0, false, []byte{byte(skip)}) }
func inhibitMapping(skip int) []byte   { return tagged(1, false, []byte{byte(skip)}) }
