package tests

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	. "quorate/tests/etcd/cluster"
)

func TestAConfigFileReplacesFlagsAndVariables(t *testing.T) {
	certificates := NewCertificates(t)
	c := New(t, Ours(), 1, certificates)
	m := c.Members[0]
	security := fmt.Sprintf("\n  cert-file: %s\n  key-file: %s\n  trusted-ca-file: %s\n  client-cert-auth: true",
		certificates.Cert, certificates.Key, certificates.CA)
	file := writeFile(t, fmt.Sprintf(`# A comment.
name: '%s'
data-dir: %s
wal-dir:
listen-client-urls: %[3]s
advertise-client-urls: %[3]s
listen-peer-urls: %[4]s
initial-advertise-peer-urls: %[4]s
initial-cluster: %[1]s=%[4]s
max-txn-ops: 1
snapshot-count: 10000
unheard-of: 1
client-transport-security: %[5]s
peer-transport-security: %[5]s
`, m.Name, m.Dir, m.ClientURL, m.PeerURL, security))
	m.Args, m.Env = []string{Ours(), "--config-file", file, "--name=flag"}, []string{"ETCD_MAX_TXN_OPS=100"}
	client := c.Start().Client()
	requireMembers(t, c)
	requireText(t, m.Output(), "--name and its variable are ignored", "snapshot-count in "+file+" has no effect", "unknown setting unheard-of")
	if _, err := client.Txn(t.Context()).Then(clientv3.OpGet("a"), clientv3.OpGet("b")).Commit(); err != rpctypes.ErrTooManyOps {
		t.Errorf("a transaction with two operations ends with %v", err)
	}
	requireText(t, get(m.ClientURL+"/livez", &tls.Config{RootCAs: certificates.Client.RootCAs}), "tls: certificate required")

	requireFailure(t, "cannot use", Ours(), "--config-file", file+".missing")
	requireFailure(t, "cannot use", Ours(), "--config-file", writeFile(t, "name: ["))
	requireFailure(t, "not supported", Ours(), "--config-file", writeFile(t, "wal-dir: x"))
}

func TestTLSVersionsAndCipherSuitesAreEnforced(t *testing.T) {
	const aes128, aes256 = tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
	certificates := NewCertificates(t)
	// The clients offer only TLS 1.2 with AES-128, only TLS 1.2 with AES-256, and only TLS 1.3.
	clients := [3]*tls.Config{certificates.Client.Clone(), certificates.Client.Clone(), certificates.Client.Clone()}
	clients[0].MaxVersion, clients[0].CipherSuites = tls.VersionTLS12, []uint16{aes128}
	clients[1].MaxVersion, clients[1].CipherSuites = tls.VersionTLS12, []uint16{aes256}
	clients[2].MinVersion = tls.VersionTLS13
	for flag, isAccepted := range map[string][3]bool{
		"--tls-min-version=TLS1.2":                       {true, true, true},
		"--tls-min-version=TLS1.3":                       {false, false, true},
		"--tls-max-version=TLS1.2":                       {true, true, false},
		"--cipher-suites=" + tls.CipherSuiteName(aes256): {false, true, true},
	} {
		m := New(t, Ours(), 1, certificates, flag).Start().Members[0]
		for i, config := range clients {
			want := map[bool]string{true: "200 ok", false: "remote error: tls: "}[isAccepted[i]]
			if answer := get(m.ClientURL+"/livez", config); !strings.Contains(answer, want) {
				t.Errorf("with %s, client %d gets %q instead of %q", flag, i, answer, want)
			}
		}
		m.Signal(syscall.SIGKILL)
	}
}

func TestAutoTLSKeepsItsCertificate(t *testing.T) {
	url := "https://" + Address()
	c := New(t, Ours(), 1, nil, "--auto-tls")
	m := c.Members[0]
	m.Args = append(m.Args, "--listen-client-urls="+m.ClientURL+","+url)
	c.Start()
	pinned := &tls.Config{RootCAs: x509.NewCertPool()}
	pinned.RootCAs.AppendCertsFromPEM(Must(os.ReadFile(filepath.Join(m.Dir, "fixtures/client/cert.pem"))))
	requireText(t, get(url+"/livez", pinned), "200 ok")
	m.Signal(syscall.SIGTERM)
	c.Start()
	requireText(t, get(url+"/livez", pinned), "200 ok")
}

func TestHTTPURLsSeparateHTTPFromGRPC(t *testing.T) {
	url := "http://" + Address()
	c := New(t, Ours(), 1, nil, "--listen-client-http-urls="+url).Start()
	put(t, c.Client(), "a", "x")
	const read = `{"key": "YQ=="}`
	requireText(t, postJSON(url+"/v3/kv/range", read), "200 ", `"value":"eA=="`)
	requireText(t, postJSON(c.Members[0].ClientURL+"/v3/kv/range", read), "404 ")
	for _, path := range []string{"/health", "/metrics", "/version"} {
		requireText(t, get(url+path, nil), "200 ")
		requireText(t, get(c.Members[0].ClientURL+path, nil), "404 ")
	}
	if _, err := pb.NewKVClient(dial(t, &Member{ClientURL: url})).Range(t.Context(), &pb.RangeRequest{Key: []byte("a")}); err == nil {
		t.Errorf("the HTTP URL serves gRPC")
	}
}

func TestOnlyPagesOfAllowedOriginsMayWrite(t *testing.T) {
	c := New(t, Ours(), 1, nil, "--cors=http://allowed.test")
	c.Start()
	for origin, expected := range map[string]int{"http://allowed.test": http.StatusOK, "http://other.test": http.StatusForbidden} {
		request := Must(http.NewRequest("POST", c.Members[0].ClientURL+"/v3/kv/put", strings.NewReader(`{"key": "YQ=="}`)))
		request.Header.Set("Origin", origin)
		response := Must(http.DefaultClient.Do(request))
		Must(0, response.Body.Close())
		if response.StatusCode != expected {
			t.Errorf("%s has got the status %d", origin, response.StatusCode)
		}
	}
}
