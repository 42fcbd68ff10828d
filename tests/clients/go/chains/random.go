package main

import (
	"math/rand/v2"
	"slices"
	"time"
)

type generator struct{ *rand.Rand }

// chain varies one or two aspects, so that one fault seldom hides another.
func (g generator) chain() *chain {
	c := newChain(g.IntN(4))
	aspects := []func(*chain){g.names, g.names, g.policies, g.policies, g.usages, g.validity, g.paths}
	for range 1 + g.IntN(2) {
		pick(g, aspects...)(c)
	}
	c.sent = c.sent[:min(len(c.sent), 7)]
	g.Shuffle(len(c.sent), func(i, j int) { c.sent[i], c.sent[j] = c.sent[j], c.sent[i] })
	return c
}

func pick[T any](g generator, values ...T) T { return values[g.IntN(len(values))] }

func (g generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g generator) some(most int, one func() []byte) (values [][]byte) {
	for range 1 + g.IntN(most) {
		values = append(values, one())
	}
	return values
}

func (c *chain) all() []*cert { return slices.Concat(c.trusted, c.sent, []*cert{c.leaf}) }

func (g generator) names(c *chain) {
	usual := g.IntN(4)
	form := func() int { return pick(g, usual, usual, usual, g.IntN(5)) }
	for _, one := range c.all() {
		if g.oneIn(2) {
			bases := func() [][]byte { return g.some(3, func() []byte { return g.base(form()) }) }
			in, out := permitted(bases()...), excluded(bases()...)
			one.set(nameConstraints, g.oneIn(2), pick(g, sequence(in), sequence(out), sequence(in, out)))
		}
		// Go misses a cycle through certificates of one CA with and without alternative names, and spends its
		// signature checks there.
		isReissued := slices.ContainsFunc(c.all(), func(other *cert) bool { return other != one && other.key == one.key })
		if one == c.leaf || !isReissued && g.oneIn(6) {
			one.set(altNames, g.oneIn(4), sequence(g.some(2, func() []byte { return g.name(form()) })...))
		}
	}
}

func (g generator) domain() string {
	if g.oneIn(20) {
		return pick(g, "", "a.org.", "b..org", "a b.org", "ä.org", "a_b.org", "*", "10.0.0.1", "..org")
	}
	return pick(g, "org", "a.org", "A.Org", "b.a.org", "c.b.a.org", "ba.org", "b-a.org", "*.a.org", "a.com")
}

func (g generator) mailbox() string {
	if g.oneIn(10) {
		return pick(g, "", "a..b@", `"ann"@`, `a\nn@`, `"a@b"@`, `""@`, "@", "a b@", `"a"b@`) + g.domain()
	}
	return pick(g, "ann@", "Ann@", "bob@") + g.domain()
}

func (g generator) base(form int) []byte {
	domain := pick(g, "", "", ".") + g.domain()
	switch form {
	case 0:
		return dns(domain)
	case 1:
		return uri(domain)
	case 2:
		return email(pick(g, domain, domain, g.mailbox()))
	case 3:
		return network(pick(g, "0.0.0.0/0", "10.0.0.0/8", "10.0.0.0/9", "10.128.0.1/32", "::/0", "fd00::/8", "fd00::/127"))
	}
	return directoryName
}

func (g generator) name(form int) []byte {
	switch form {
	case 0:
		return dns(g.domain())
	case 1:
		if g.oneIn(10) {
			return uri(pick(g, "urn:a.org", "spiffe:///web", "https://[::1]/", "https://a.org:x/", "a.org", "//a.org/x"))
		}
		return uri(pick(g, "spiffe://", "https://a.org:pw@") + g.domain() + pick(g, "", "/web", ":8443/", "?@a.org", "#.a.org"))
	case 2:
		return email(g.mailbox())
	case 3:
		return ip(pick(g, "10.0.0.1", "10.128.0.1", "192.0.2.1", "fd00::1", "fd00::2", "2001:db8::1"))
	}
	return directoryName
}

func (g generator) policies(c *chain) {
	for _, one := range c.all() {
		asserted := slices.DeleteFunc([][]byte{policy(1), policy(2), anyPolicy}, func([]byte) bool { return g.oneIn(2) })
		if len(asserted) > 0 {
			one.set(policies, g.oneIn(2), sequence(each(asserted...)))
		}
		if g.oneIn(3) {
			mapping := func() []byte { return sequence(policy(1+g.IntN(2)), policy(1+g.IntN(3))) }
			one.set(policyMappings, g.oneIn(2), sequence(g.some(2, mapping)...))
		} else if g.oneIn(30) {
			one.set(policyMappings, true, pick(g, sequence(sequence(anyPolicy, policy(1))), sequence(sequence(policy(1), anyPolicy))))
		}
		if g.oneIn(2) {
			explicit, mapping := requireExplicit(g.IntN(4)), inhibitMapping(g.IntN(2))
			one.set(policyConstraints, g.oneIn(2), pick(g, sequence(explicit), sequence(mapping), sequence(explicit, mapping)))
		}
		if g.oneIn(3) {
			one.set(inhibitAnyPolicy, g.oneIn(2), marshal(g.IntN(3)))
		}
		if one != c.leaf && g.oneIn(5) {
			one.subject = one.issuer.subject
		}
	}
}

func (g generator) usages(c *chain) {
	for _, one := range c.all() {
		switch g.IntN(8) {
		case 0, 1:
			usage := func() []byte { return pick(g, clientAuth, serverAuth, anyUsage, oid(1, 2, 3), nil) }
			one.set(extKeyUsage, g.oneIn(2), sequence(g.some(2, usage)...))
		case 2:
			one.set(keyUsage, g.oneIn(2), pick(g, certSign, signOnly, nil))
		case 3, 4:
			one.set(basicConstraints, g.oneIn(2), sequence(yes, marshal(g.IntN(3))))
		case 5:
			one.set(basicConstraints, g.oneIn(2), pick(g, sequence(yes), sequence(), nil))
		case 6:
			one.set(unknownExtension, g.oneIn(3), null)
		}
	}
}

func (g generator) validity(c *chain) {
	one, offset := pick(g, c.all()...), time.Duration(g.IntN(3)-1)*time.Second
	*pick(g, &one.notBefore, &one.notAfter) = offset
}

func (g generator) paths(c *chain) {
	other := newCA(pick(g, "other", "ca0"), nil)
	for range g.IntN(4) {
		crossSigned := pick(g, c.cas...).reissue(pick(g, other, other, pick(g, c.cas...)))
		pick(g, g.usages, g.validity, func(*chain) {})(&chain{leaf: crossSigned})
		c.sent = append(c.sent, crossSigned)
	}
	if g.oneIn(3) {
		c.sent = append(c.sent, pick(g, c.cas[0], other, other.reissue(c.cas[0])))
	}
	if len(c.sent) > 0 && g.oneIn(4) {
		c.sent = c.sent[1:]
	}
	c.trusted = pick(g, c.trusted, []*cert{other}, []*cert{other, c.cas[0]}, []*cert{pick(g, c.all()...)})
}
