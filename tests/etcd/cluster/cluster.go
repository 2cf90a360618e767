// Package cluster runs members of quorate-etcd or of etcd as processes on loopback addresses.
//
// QUORATE_ETCD is the path of the server. QUORATE_ETCD_TOOLS is the directory that tests/etcd/build has filled.
package cluster

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// T is the part of testing.T that the benchmark can provide too.
type T interface {
	Helper()
	Fatalf(format string, args ...any)
	Logf(format string, args ...any)
	Failed() bool
	Cleanup(func())
	TempDir() string
}

// Patience bounds every wait for a condition. Only a failing test takes this long.
const Patience = 3 * time.Minute

func Ours() string { return os.Getenv("QUORATE_ETCD") }

func Tool(name string) string { return filepath.Join(os.Getenv("QUORATE_ETCD_TOOLS"), name) }

func Must[V any](value V, err error) V {
	if err != nil {
		panic(err)
	}
	return value
}

// Eventually repeats check until it returns nil.
func Eventually(t T, what string, check func(context.Context) error) {
	t.Helper()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		err := check(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Since(began) > Patience {
			t.Fatalf("%s: %v", what, err)
		}
	}
}

var ports atomic.Int32

// Host is a loopback address of this process alone, so its ports are free.
var Host = fmt.Sprintf("127.%d.%d.%d", 64+os.Getpid()>>16, os.Getpid()>>8&255, os.Getpid()&255)

func Address() string { return fmt.Sprintf("%s:%d", Host, 12000+ports.Add(1)) }

// Process is a program that can be started repeatedly. It is killed at the end of the test.
type Process struct {
	t    T
	Args []string
	Env  []string
	Log  string
	// User is nil for the user of the test.
	User *syscall.Credential
	cmd  *exec.Cmd
	done chan struct{}
}

func NewProcess(t T, args ...string) *Process {
	p := &Process{t: t, Args: args, Log: filepath.Join(t.TempDir(), "log")}
	t.Cleanup(func() {
		p.Signal(syscall.SIGKILL)
		if output := p.Output(); t.Failed() {
			t.Logf("%v:\n%s", p.Args, output[max(0, len(output)-3000):])
		}
	})
	return p
}

func (p *Process) Start() *Process {
	log := Must(os.OpenFile(p.Log, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600))
	defer log.Close()
	cmd, done := exec.Command(p.Args[0], p.Args[1:]...), make(chan struct{})
	cmd.Stdout, cmd.Stderr, cmd.Env = log, log, append(os.Environ(), p.Env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Credential: p.User}
	if err := cmd.Start(); err != nil {
		p.t.Fatalf("%v", err)
	}
	p.cmd, p.done = cmd, done
	go func() { _ = cmd.Wait(); close(done) }()
	return p
}

func (p *Process) Pid() int { return p.cmd.Process.Pid }

func (p *Process) Done() <-chan struct{} { return p.done }

// Wait returns the exit status.
func (p *Process) Wait() int {
	select {
	case <-p.done:
	case <-time.After(Patience):
		p.t.Fatalf("%v does not exit", p.Args)
	}
	return p.cmd.ProcessState.ExitCode()
}

// Signal sends a signal that ends the process, and returns the exit status.
func (p *Process) Signal(signal syscall.Signal) int {
	if p.cmd == nil {
		return 0
	}
	_ = p.cmd.Process.Signal(signal) // It may have ended already.
	return p.Wait()
}

func (p *Process) Output() string {
	output, _ := os.ReadFile(p.Log) // The file is missing before the first start.
	return string(output)
}

func (p *Process) AwaitOutput(text string) {
	p.t.Helper()
	Eventually(p.t, "waiting for "+text, func(context.Context) error {
		if output := p.Output(); !strings.Contains(output, text) {
			return fmt.Errorf("the output is %q", output)
		}
		return nil
	})
}

// Run runs a program that must succeed, and returns its output.
func Run(t T, args ...string) string {
	t.Helper()
	p := NewProcess(t, args...).Start()
	if status := p.Wait(); status != 0 {
		t.Fatalf("%v has exited with %d", args, status)
	}
	return p.Output()
}

type Member struct {
	*Process
	Name, Dir, ClientURL, PeerURL string
}

type Cluster struct {
	t       T
	program string
	flags   []string
	tls     *tls.Config
	// root is the name and the password of the administrator, or empty while authentication is off.
	root    string
	Members []*Member
}

// New prepares a cluster without starting it. With certificates, all connections use mutual TLS.
func New(t T, program string, size int, certificates *Certificates, flags ...string) *Cluster {
	c := &Cluster{t: t, program: program, flags: flags}
	if certificates != nil {
		c.tls = certificates.Client
		for _, kind := range []string{"--", "--peer-"} {
			c.flags = append(c.flags, kind+"cert-file="+certificates.Cert, kind+"key-file="+certificates.Key,
				kind+"trusted-ca-file="+certificates.CA, kind+"client-cert-auth=true")
		}
	}
	for range size {
		c.Add()
	}
	for _, m := range c.Members {
		m.Args = append(m.Args, c.InitialCluster())
	}
	return c
}

// Add prepares another member, which still lacks --initial-cluster.
func (c *Cluster) Add() *Member {
	scheme := "http://"
	if c.tls != nil {
		scheme = "https://"
	}
	m := &Member{Dir: filepath.Join(c.t.TempDir(), "data"), ClientURL: scheme + Address(), PeerURL: scheme + Address()}
	m.Name = fmt.Sprint("m", ports.Load())
	m.Process = NewProcess(c.t, append([]string{
		c.program, "--name", m.Name, "--data-dir", m.Dir,
		"--listen-client-urls", m.ClientURL, "--advertise-client-urls", m.ClientURL,
		"--listen-peer-urls", m.PeerURL, "--initial-advertise-peer-urls", m.PeerURL,
	}, c.flags...)...)
	c.Members = append(c.Members, m)
	return m
}

func (c *Cluster) InitialCluster() string {
	var peers []string
	for _, m := range c.Members {
		peers = append(peers, m.Name+"="+m.PeerURL)
	}
	return "--initial-cluster=" + strings.Join(peers, ",")
}

func (c *Cluster) Start() *Cluster {
	for _, m := range c.Members {
		m.Start()
	}
	c.AwaitReady(c.Members...)
	return c
}

// AwaitReady waits until each member answers a linearizable read.
func (c *Cluster) AwaitReady(members ...*Member) {
	for _, m := range members {
		Eventually(c.t, m.Name+" is not ready", func(ctx context.Context) error {
			select {
			case <-m.Done():
				c.t.Fatalf("%s has exited", m.Name)
			default:
			}
			client := c.connect(m)
			defer client.Close()
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			_, err := client.Get(ctx, "ready")
			return err
		})
	}
}

func (c *Cluster) Endpoints(members ...*Member) (urls []string) {
	if len(members) == 0 {
		members = c.Members
	}
	for _, m := range members {
		urls = append(urls, m.ClientURL)
	}
	return urls
}

func (c *Cluster) connect(members ...*Member) (client *clientv3.Client) {
	config := clientv3.Config{Endpoints: c.Endpoints(members...), TLS: c.tls, Logger: zap.NewNop()}
	if c.root == "" {
		return Must(clientv3.New(config))
	}
	config.Username, config.Password, config.DialTimeout = c.root, c.root, 10*time.Second
	// A login needs a running member and a leader.
	Eventually(c.t, "login", func(context.Context) (err error) {
		client, err = clientv3.New(config)
		return err
	})
	return client
}

// AddUser adds a user who can read and write the keys with this prefix. The password equals the name.
func (c *Cluster) AddUser(name, prefix string) {
	Run(c.t, c.Etcdctl(nil, "user", "add", name+":"+name)...)
	Run(c.t, c.Etcdctl(nil, "role", "add", name)...)
	Run(c.t, c.Etcdctl(nil, "role", "grant-permission", name, "--prefix", "readwrite", prefix)...)
	Run(c.t, c.Etcdctl(nil, "user", "grant-role", name, name)...)
}

// EnableAuth turns authentication on. Clients that are created later log in as root, but Etcdctl needs --user.
func (c *Cluster) EnableAuth() {
	c.AddUser("root", "")
	Run(c.t, c.Etcdctl(nil, "auth", "enable")...)
	// A linearizable request makes each member apply the change before the test continues.
	c.root = "root"
	c.AwaitReady(c.Members...)
}

// Client connects to these members, or else to all.
func (c *Cluster) Client(members ...*Member) *clientv3.Client {
	client := c.connect(members...)
	c.t.Cleanup(func() { client.Close() })
	return client
}

// Leader waits for a member that considers itself the leader.
func (c *Cluster) Leader() (leader *Member) {
	client := c.connect()
	defer client.Close()
	Eventually(c.t, "there is no leader", func(ctx context.Context) error {
		for _, m := range c.Members {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			status, err := client.Status(ctx, m.ClientURL)
			cancel()
			if err == nil && status.Leader == status.Header.MemberId {
				leader = m
				return nil
			}
		}
		return fmt.Errorf("no member of %v leads", c.Endpoints())
	})
	return leader
}

// Etcdctl returns a command line for a cluster without TLS.
func (c *Cluster) Etcdctl(members []*Member, args ...string) []string {
	endpoints := "--endpoints=" + strings.Join(c.Endpoints(members...), ",")
	return append([]string{Tool("etcdctl"), endpoints, "--command-timeout=1m", "--dial-timeout=1m"}, args...)
}
