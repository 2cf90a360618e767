package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"time"
)

// Certificates are the files of a new CA, and of one certificate for servers and clients on Host.
type Certificates struct {
	CA, Cert, Key string
	Client        *tls.Config
}

func NewCertificates(t T) *Certificates {
	dir := t.TempDir()
	write := func(name, kind string, der []byte) string {
		path := filepath.Join(dir, name)
		Must(0, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	from, until := time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0)
	caKey, key := Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	ca := &x509.Certificate{
		Subject: pkix.Name{CommonName: "test CA"}, NotBefore: from, NotAfter: until,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	leaf := &x509.Certificate{
		Subject: pkix.Name{CommonName: "test"}, NotBefore: from, NotAfter: until,
		// etcd also checks the address that a peer connects from.
		IPAddresses: []net.IP{net.ParseIP(Host), net.IPv4(127, 0, 0, 1)}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	c := &Certificates{
		CA:   write("ca.crt", "CERTIFICATE", Must(x509.CreateCertificate(rand.Reader, ca, ca, &caKey.PublicKey, caKey))),
		Cert: write("own.crt", "CERTIFICATE", Must(x509.CreateCertificate(rand.Reader, leaf, ca, &key.PublicKey, caKey))),
		Key:  write("own.key", "EC PRIVATE KEY", Must(x509.MarshalECPrivateKey(key))),
	}
	c.Client = &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{Must(tls.LoadX509KeyPair(c.Cert, c.Key))}}
	c.Client.RootCAs.AppendCertsFromPEM(Must(os.ReadFile(c.CA)))
	return c
}
