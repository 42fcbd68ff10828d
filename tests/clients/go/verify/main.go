// Verifies files for a host name, which is the first argument. Each has a key, its certificate, an intermediate and a root.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
)

func main() {
	for _, path := range os.Args[2:] {
		chain := must(tls.LoadX509KeyPair(path, path)).Certificate
		options := x509.VerifyOptions{DNSName: os.Args[1], Intermediates: x509.NewCertPool(), Roots: x509.NewCertPool()}
		options.Intermediates.AddCert(must(x509.ParseCertificate(chain[1])))
		options.Roots.AddCert(must(x509.ParseCertificate(chain[2])))
		must(must(x509.ParseCertificate(chain[0])).Verify(options))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
