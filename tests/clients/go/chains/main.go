// Prints certificate chains with the verdict of crypto/x509, one JSON object per line: the named cases, then random
// ones. The seed determines everything but keys and signatures.
package main

import (
	"bufio"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"time"
)

var now time.Time

type result struct {
	Name       string `json:"name"`
	Trusted    string `json:"trusted"`
	Chain      string `json:"chain"`
	Key        string `json:"key"`
	Error      string `json:"error"`
	CommonName string `json:"common_name"`
}

func main() {
	seed := flag.Uint64("seed", 1, "seed of the random cases")
	count := flag.Int("count", 0, "number of random cases")
	seconds := flag.Int64("now", time.Now().Unix(), "time of the verification, in Unix seconds")
	flag.Parse()
	now = time.Unix(*seconds, 0)
	out := bufio.NewWriter(os.Stdout)
	for _, one := range namedCases() {
		c := newChain(1)
		one.change(c)
		check(json.NewEncoder(out).Encode(judge(one.name, c)))
	}
	random := generator{rand.New(rand.NewPCG(*seed, 0))}
	for number := range *count {
		check(json.NewEncoder(out).Encode(judge(fmt.Sprint("random ", number), random.chain())))
	}
	check(out.Flush())
}

func judge(name string, c *chain) result {
	key := &pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(c.leaf.key))}
	r := result{Name: name, Trusted: encode(c.trusted), Chain: encode([]*cert{c.leaf}) + encode(c.sent)}
	r.Key = string(pem.EncodeToMemory(key))
	var err error
	if r.CommonName, err = verify(c); err != nil {
		r.Error = err.Error()
	}
	return r
}

// verify does what a TLS server does with a client's chain, and returns the common name.
func verify(c *chain) (string, error) {
	options := x509.VerifyOptions{
		Roots:         x509.NewCertPool(),
		Intermediates: x509.NewCertPool(),
		CurrentTime:   now,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	options.Roots.AppendCertsFromPEM([]byte(encode(c.trusted)))
	for _, one := range c.sent {
		parsed, err := x509.ParseCertificate(one.sign())
		if err != nil {
			return "", err
		}
		options.Intermediates.AddCert(parsed)
	}
	leaf, err := x509.ParseCertificate(c.leaf.sign())
	if err != nil {
		return "", err
	}
	_, err = leaf.Verify(options)
	return leaf.Subject.CommonName, err
}

func encode(certs []*cert) (text string) {
	for _, one := range certs {
		text += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: one.sign()}))
	}
	return text
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
